// Compares two texts line by line with Myers' algorithm, and gives up on the shortest result if that costs too much.

/** @typedef {{ kind: 'same' | 'removed' | 'added', line: string }} Edit */

/** The search needs memory in proportion to the square of this number of removed and added lines. */
const MAX_EDITS = 2000;
/** This many line comparisons take some tens of milliseconds. */
const MAX_COMPARISONS = 10_000_000;

/** Splits text into lines that keep their endings, which may be LF, CRLF or CR. @type {(text: string) => string[]} */
export function splitLines(text) {
  return text.match(/[^\r\n]*(?:\r\n|\r|\n)|[^\r\n]+/g) ?? [];
}

/** Returns the ending of a line from {@link splitLines}, which is empty for an unterminated one. @type {(line: string) => string} */
export function endingOf(line) {
  return ['\r\n', '\n', '\r'].find((ending) => line.endsWith(ending)) ?? '';
}

/**
 * Returns edits that turn `before` into `after`. They are always correct. If `isMinimal` is false, they replace
 * everything between the first and the last difference.
 * @type {(before: string[], after: string[], maxEdits?: number) => { edits: Edit[], isMinimal: boolean }}
 */
export function diffLines(before, after, maxEdits = MAX_EDITS) {
  const shorter = Math.min(before.length, after.length);
  let [head, tail] = [0, 0];
  while (head < shorter && before[head] === after[head]) head += 1;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail += 1;
  const [removed, added] = [before.slice(head, before.length - tail), after.slice(head, after.length - tail)];

  const isTrivial = removed.length === 0 || added.length === 0;
  const rounds = isTrivial ? null : search(removed, added, maxEdits);
  const middle = rounds ? trace(rounds, removed, added) : [...all('removed', removed), ...all('added', added)];
  const edits = [...all('same', before.slice(0, head)), ...middle, ...all('same', before.slice(before.length - tail))];
  return { edits, isMinimal: isTrivial || rounds !== null };
}

/** @type {(kind: Edit['kind'], lines: string[]) => Edit[]} */
function all(kind, lines) {
  return lines.map((line) => ({ kind, line }));
}

/**
 * Element `r` of round `d` is the number of lines of `before` that the best path with `d` edits, of which `r` are
 * removals, has consumed. Returns the rounds up to the first that reaches the end, or `null` at a limit.
 * @type {(before: string[], after: string[], maxEdits: number) => Int32Array[] | null}
 */
function search(before, after, maxEdits) {
  // Numbers make the cost of a comparison independent of the length of the lines.
  const numbers = new Map(before.map((line, index) => [line, index]));
  const [from, to] = [before, after].map((lines) => Int32Array.from(lines, (line) => numbers.get(line) ?? -1));
  /** @type {Int32Array[]} */
  const rounds = [];
  let comparisons = 0;
  for (let edits = 0; edits <= maxEdits; edits += 1) {
    const round = new Int32Array(edits + 1);
    rounds.push(round);
    for (let removals = 0; removals <= edits; removals += 1) {
      const start = edits === 0 ? 0 : lastEdit(rounds[edits - 1], removals).consumed;
      const offset = edits - 2 * removals;
      let x = start;
      while (x < from.length && x + offset < to.length && from[x] === to[x + offset]) x += 1;
      round[removals] = x;
      if (x >= from.length && x + offset >= to.length) return rounds;
      comparisons += x - start + 1;
      if (comparisons > MAX_COMPARISONS) return null;
    }
  }
  return null;
}

/**
 * Chooses the better way to extend a path of the previous round to one with this number of removals.
 * @type {(previous: Int32Array, removals: number) => { isRemoval: boolean, consumed: number }}
 */
function lastEdit(previous, removals) {
  const isRemoval = removals === previous.length || (removals > 0 && previous[removals - 1] >= previous[removals]);
  return { isRemoval, consumed: isRemoval ? previous[removals - 1] + 1 : previous[removals] };
}

/** Follows the path that reached the end back to the start. @type {(rounds: Int32Array[], before: string[], after: string[]) => Edit[]} */
function trace(rounds, before, after) {
  /** @type {Edit[]} */
  const reversed = [];
  let [x, y] = [before.length, after.length];
  for (let edits = rounds.length - 1; edits >= 0; edits -= 1) {
    const last = edits === 0 ? null : lastEdit(rounds[edits - 1], (edits + x - y) / 2);
    for (; x > (last?.consumed ?? 0); y -= 1) reversed.push({ kind: 'same', line: before[--x] });
    if (last)
      reversed.push(last.isRemoval ? { kind: 'removed', line: before[--x] } : { kind: 'added', line: after[--y] });
  }
  return reversed.reverse();
}
