// @ts-check
// Compares two lists of lines.

/** @typedef {{ isCommon: boolean, sides: [string[], string[]] }} Run */

/** The size of the table for the longest common subsequence. Beyond it, lines are compared by their position. */
const CELLS_MAX = 4_000_000;

/**
 * How many items two sequences share at their start, and at their end.
 * @param {string | string[]} a @param {string | string[]} b
 */
export function commonEnds(a, b) {
  const shorter = Math.min(a.length, b.length);
  let [first, last] = [0, 0];
  while (first < shorter && a[first] === b[first]) first += 1;
  while (last < shorter - first && a.at(-1 - last) === b.at(-1 - last)) last += 1;
  return [first, last];
}

/** Splits both lists into runs of common lines and of lines that differ. @param {string[]} a @param {string[]} b */
export function runsOf(a, b) {
  const [first, last] = commonEnds(a, b);
  const [rows, columns] = [a.slice(first, a.length - last), b.slice(first, b.length - last)];
  const steps = (rows.length * columns.length > CELLS_MAX ? byPosition : bySubsequence)(rows, columns);
  const common = (/** @type {string[]} */ lines) => lines.map((line) => [line, line]);
  /** @type {Run[]} */
  const runs = [];
  for (const pair of [...common(a.slice(0, first)), ...steps, ...common(a.slice(a.length - last))]) {
    const isCommon = pair[0] === pair[1];
    if (runs.at(-1)?.isCommon !== isCommon) runs.push({ isCommon, sides: [[], []] });
    pair.forEach((line, side) => line !== undefined && runs[runs.length - 1].sides[side].push(line));
  }
  return runs;
}

/** @param {string[]} a @param {string[]} b @returns {(string | undefined)[][]} */
function byPosition(a, b) {
  return Array.from({ length: Math.max(a.length, b.length) }, (_, at) => [a[at], b[at]]);
}

/** Pairs the common lines; each other line has no partner. @param {string[]} a @param {string[]} b */
function bySubsequence(a, b) {
  const width = b.length + 1;
  // The length of the longest common subsequence of `a` from the row on, and `b` from the column on.
  const lengths = new Uint16Array((a.length + 1) * width);
  for (let row = a.length - 1; row >= 0; row -= 1) {
    for (let column = b.length - 1; column >= 0; column -= 1) {
      const at = row * width + column;
      lengths[at] = a[row] === b[column] ? lengths[at + width + 1] + 1 : Math.max(lengths[at + width], lengths[at + 1]);
    }
  }
  /** @type {(string | undefined)[][]} */
  const pairs = [];
  for (let [row, column] = [0, 0]; row < a.length || column < b.length;) {
    const at = row * width + column;
    if (a[row] === b[column]) pairs.push([a[row++], b[column++]]);
    else if (column === b.length || (row < a.length && lengths[at + width] >= lengths[at + 1])) pairs.push([a[row++], undefined]);
    else pairs.push([undefined, b[column++]]);
  }
  return pairs;
}
