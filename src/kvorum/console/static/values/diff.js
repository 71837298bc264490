// The difference between two lists of lines (Myers, "An O(ND) Difference Algorithm and Its Variations").

/** The search ends after this many changed lines. All lines between the first and last change then count. */
const MAX_CHANGES = 1000;

/** Return pairs of a mark and a line. The mark is "-" (only in `before`), "+" (only in `after`) or " ". */
export function diffLines(before, after, maxChanges = MAX_CHANGES) {
  const [head, tail] = commonEnds(before, after);
  const [removed, added] = [before, after].map((lines) => lines.slice(head, lines.length - tail));
  return [
    ...marked(" ", before.slice(0, head)),
    ...(shortestEdit(removed, added, Math.min(maxChanges, MAX_CHANGES)) ?? [...marked("-", removed), ...marked("+", added)]),
    ...marked(" ", before.slice(before.length - tail)),
  ];
}

/** Return how many items two lists or strings share at their beginning, and then at their end. */
export function commonEnds(first, second) {
  const shorter = Math.min(first.length, second.length);
  let [head, tail] = [0, 0];
  while (head < shorter && first[head] === second[head]) head++;
  while (tail < shorter - head && first.at(-1 - tail) === second.at(-1 - tail)) tail++;
  return [head, tail];
}

function marked(mark, lines) {
  return lines.map((line) => [mark, line]);
}

/** Return the marked lines with the fewest changes, or null if there are too many. */
function shortestEdit(before, after, maxChanges) {
  // A path has used `x` lines of `before` and `y` lines of `after`. Its last change has `mark`, and equal
  // lines follow from `equalFrom` on. For each number of changes, the longest path for each x - y is kept.
  const extend = (previous, mark, x, y) => {
    const equalFrom = x;
    while (x < before.length && y < after.length && before[x] === after[y]) [x, y] = [x + 1, y + 1];
    return { previous, mark, equalFrom, x, y };
  };
  let paths = [extend(null, "", 0, 0)];
  for (let changes = 1; changes <= maxChanges; changes++) {
    const whole = paths.find(({ x, y }) => x === before.length && y === after.length);
    if (whole) return linesOf(whole, before, after);
    paths = [...paths, null].map((adding, at, shorter) => {
      const removing = shorter[at - 1];
      if (!removing || (adding && removing.x < adding.x)) return extend(adding, "+", adding.x, adding.y + 1);
      return extend(removing, "-", removing.x + 1, removing.y);
    });
  }
  return null;
}

function linesOf(last, before, after) {
  const parts = [];
  for (let path = last; path; path = path.previous) {
    const { previous, mark } = path;
    parts.push(marked(" ", before.slice(path.equalFrom, path.x)));
    if (previous) parts.push([[mark, mark === "-" ? before[previous.x] : after[previous.y]]]);
  }
  return parts.reverse().flat();
}
