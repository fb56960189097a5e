/** What a blocker's sentence advises about local data. @param rule the entry of `disruption.rules` that accepts the loss. */
export function dataAdvice(rule: string): string {
  return `move it to a kept volume, EBS or EFS, or have it deleted with the node: add ${rule} to the pool's or group's disruption.rules`;
}

const FOR_EACH = "an entry for each job, such as ";
/** A rule as YAML. Its quoted names may contain any character. */
const RULE = String.raw`\{(?:[^"}]|"(?:[^"\\]|\\.)*")*\}`;
const ADVICE = new RegExp(String.raw` \(${dataAdvice(`(?:${FOR_EACH})?(${RULE}),?`)}\)`, "g");

/** Keeps only the last advice in a text that joins several blockers. Records store each blocker as a finished sentence. */
export function withDataAdviceOnce(text: string): string {
  const all = [...text.matchAll(ADVICE)];
  if (all.length < 2) return text;
  return text.replace(ADVICE, (_advice, rule: string, index: number) =>
    index === all.at(-1)?.index ? ` (${dataAdvice(`${FOR_EACH}${rule},`)})` : "",
  );
}
