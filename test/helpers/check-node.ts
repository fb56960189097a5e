// Optional dependencies fail silently: without the bundled Node 26 everything below would run on
// whatever the machine has. Say so at once.
const major = Number(process.versions.node.split(".")[0]);
if (major < 26) {
  console.error(
    `Drover needs Node 26, this is ${process.version}. Run "npm ci" (it brings Node 26 for Linux as an optional dependency), or install Node 26 yourself.`,
  );
  process.exit(1);
}
