// The difference between two lists of lines, by their longest common subsequence.

/** The largest table to compute, in cells: about 20 ms. Beyond it, the changed part counts as replaced. */
const MAX_CELLS = 4_000_000;

/** Return pairs of a mark and a line. The mark is "-" (only in `before`), "+" (only in `after`) or " ". */
export function diffLines(before, after) {
  const shorter = Math.min(before.length, after.length);
  let head = 0;
  while (head < shorter && before[head] === after[head]) head++;
  let tail = 0;
  while (tail < shorter - head && before.at(-1 - tail) === after.at(-1 - tail)) tail++;
  return [
    ...marked(" ", before.slice(0, head)),
    ...diffMiddle(before.slice(head, before.length - tail), after.slice(head, after.length - tail)),
    ...marked(" ", before.slice(before.length - tail)),
  ];
}

function marked(mark, lines) {
  return lines.map((line) => [mark, line]);
}

function diffMiddle(before, after) {
  const width = after.length + 1;
  const cells = (before.length + 1) * width;
  if (cells > MAX_CELLS) return [...marked("-", before), ...marked("+", after)];
  // Cell i * width + j has the number of common lines from before[i] and after[j] on.
  const common = new Uint16Array(cells);
  for (let i = before.length - 1; i >= 0; i--) {
    for (let j = after.length - 1; j >= 0; j--) {
      const at = i * width + j;
      common[at] =
        before[i] === after[j] ? common[at + width + 1] + 1 : Math.max(common[at + width], common[at + 1]);
    }
  }
  const lines = [];
  let [i, j] = [0, 0];
  while (i < before.length && j < after.length) {
    if (before[i] === after[j]) {
      lines.push([" ", before[i++]]);
      j++;
    } else if (common[(i + 1) * width + j] >= common[i * width + j + 1]) lines.push(["-", before[i++]]);
    else lines.push(["+", after[j++]]);
  }
  return [...lines, ...marked("-", before.slice(i)), ...marked("+", after.slice(j))];
}
