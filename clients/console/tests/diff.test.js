// Checks the line diff and the restoration of line endings on seeded random texts.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { diffLines, splitLines } from '../src/screens/keys/diff.js';
import { fromField, toField } from '../src/screens/keys/line-endings.js';

const SEEDS = 1500;

/** Returns a function that makes a list of up to `max` random choices. The same seed gives the same lists. */
function generator(seed) {
  let state = Math.imul(seed, 0x9e3779b1);
  const below = (limit) => {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    return Math.floor((state / 2 ** 32) * limit);
  };
  return (choices, max) => Array.from({ length: below(max + 1) }, () => choices[below(choices.length)]);
}

/** The length of the longest common subsequence, by the quadratic method. */
function commonLength(before, after) {
  let above = new Array(after.length + 1).fill(0);
  for (const line of before) {
    const row = [0];
    after.forEach((other, at) => row.push(line === other ? above[at] + 1 : Math.max(row[at], above[at + 1])));
    above = row;
  }
  return above.at(-1);
}

const without = (edits, kind) => edits.filter((edit) => edit.kind !== kind).map((edit) => edit.line);

test('a diff reproduces both texts, and is the shortest unless it says otherwise', () => {
  let abandoned = 0;
  for (let seed = 1; seed <= SEEDS; seed++) {
    const pick = generator(seed);
    const lines = [...'abcdefgh'].slice(0, 2 + (seed % 7));
    const [before, after] = [pick(lines, 30), pick(lines, 30)];
    const shortest = before.length + after.length - 2 * commonLength(before, after);
    for (const limit of [60, 10]) {
      const { edits, isMinimal } = diffLines(before, after, limit);
      assert.deepEqual([without(edits, 'added'), without(edits, 'removed')], [before, after], `seed ${seed}`);
      assert.ok(isMinimal || shortest > limit, `seed ${seed}`);
      if (isMinimal) assert.equal(without(edits, 'same').length, shortest, `seed ${seed}`);
      else abandoned += 1;
    }
  }
  assert.ok(abandoned > 100, 'the limit was hardly ever reached');
});

test('a large diff finds scattered changes, and gives up on a rewrite', () => {
  const before = Array.from({ length: 50_000 }, (_, index) => `${index}\n`);
  const scattered = diffLines(
    before,
    before.map((line, index) => (index % 500 === 0 ? 'changed\n' : line)),
  );
  assert.equal(without(scattered.edits, 'same').length, 200);
  const rewritten = diffLines(before, before.toReversed());
  assert.deepEqual([rewritten.isMinimal, rewritten.edits.length], [false, 100_000]);
});

test('a value passes through the text field with its line endings and byte-order mark', () => {
  const pieces = ['a', 'b', '\n', '\r\n', '\r', '\n', '\r\n'];
  for (let seed = 1; seed <= SEEDS; seed++) {
    const pick = generator(seed);
    const original = (seed % 3 === 0 ? '\ufeff' : '') + pick(pieces, 20).join('');
    assert.equal(splitLines(original).join(''), original, `seed ${seed}`);
    assert.equal(fromField(toField(original), original), original, `seed ${seed}`);

    const edited = toField(pick(pieces, 20).join(''));
    const stored = fromField(edited, original);
    assert.deepEqual([toField(stored), stored.startsWith('\ufeff')], [edited, seed % 3 === 0], `seed ${seed}`);

    // Changing some lines, and none of the breaks between them, leaves every ending as it was.
    const numbered = pick(['\n', '\r\n', '\r'], 12)
      .map((ending, index) => `line ${index}${ending}`)
      .join('');
    const changes = new Set(pick([...Array(12).keys()], 6));
    const change = (text) =>
      text.replace(/line (\d+)/g, (line, index) => (changes.has(Number(index)) ? `new ${line}` : line));
    assert.equal(fromField(change(toField(numbered)), numbered), change(numbered), `seed ${seed}`);
  }
});
