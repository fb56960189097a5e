// Plain JavaScript that an old Node can run too, so that it can say what is wrong.
if (Number.parseInt(process.versions.node, 10) < 26) {
  process.stderr.write(
    `drover: Node 26 or newer is needed, but ${process.execPath} is ${process.version}\n`,
  );
  process.exit(1);
}
