/** The known word that the user probably meant, ignoring case, dashes and underscores; undefined if no word is close. */
export function nearest(word: string, known: Iterable<string>): string | undefined {
  const normalize = (text: string) => text.toLowerCase().replace(/[_-]/g, "");
  let best: string | undefined;
  let limit = Math.min(3, Math.ceil(word.length / 3));
  for (const each of known) {
    if (Math.abs(normalize(each).length - normalize(word).length) > limit) continue;
    const distance = editDistance(normalize(word), normalize(each));
    if (distance > limit) continue;
    best = each;
    limit = distance - 1;
  }
  return best;
}

/** The Levenshtein distance. */
function editDistance(from: string, to: string): number {
  let row = Array.from({ length: to.length + 1 }, (_, index) => index);
  for (const [position, letter] of [...from].entries()) {
    let left = position + 1;
    const above = row;
    row = above.map((up, index) => {
      const replaced = (above[index - 1] ?? up) + Number(letter !== to[index - 1]);
      if (index > 0) left = Math.min(left + 1, up + 1, replaced);
      return left;
    });
  }
  return row.at(-1) ?? 0;
}
