// Draws the difference between two values: the changed lines with a few around them.

import { h, reveal } from '../../ui/dom.js';
import { bytes, count, plural } from '../../ui/format.js';
import { hint, name } from '../../ui/text.js';
import { sizeOf } from '../../ui/value.js';
import { diffLines, endingOf, splitLines } from './diff.js';
import { textOf } from './entry.js';

/** @typedef {import('./entry.js').Entry} Entry */
/** An edit with its line numbers, and the line that it replaces or is replaced by. @typedef {import('./diff.js').Edit & { from?: number, to?: number, partner?: string }} Row */

const CONTEXT_LINES = 3;
const SHOWN_ROWS = 500;
/** Longer stretches of one line lose their middle. */
const SHOWN_CHARACTERS = { changed: 2000, unchanged: 240 };
const SIGNS = { same: ' ', removed: '−', added: '+' };
const ENDING_NAMES = new Map([
  ['\r\n', 'CRLF'],
  ['\n', 'LF'],
  ['\r', 'CR'],
  ['', 'no line ending'],
]);
/** Characters that would make a changed line look unchanged. */
const INVISIBLE = /(?!\t)[\p{Cc}\u00a0\u00ad\u200b\u2028\u2029\u2060\ufeff]/gu;

/**
 * Compares two versions of a key, of which `null` is one that does not exist. The result is costly, so keep it.
 * @type {(before: Entry | null, after: Entry | null) => View}
 */
export function entryDiff(before, after) {
  const [from, to] = [before, after].map((entry) => (entry ? textOf(entry) : ''));
  const isBinary = from === null || to === null;
  const size = (/** @type {Entry | null} */ entry) => bytes(entry ? sizeOf(entry) : 0);
  return [
    before && after && metadataChanges(before, after),
    isBinary && before?.value_base64 !== after?.value_base64
      ? hint(
          `Binary values cannot be compared line by line. The size was ${size(before)} before and ${size(after)} afterwards.`,
        )
      : textDiff(from ?? '', to ?? ''),
  ];
}

/** @type {(before: Entry, after: Entry) => View} */
function metadataChanges(before, after) {
  return [
    before.content_type !== after.content_type &&
      hint(
        'The content type changed from ',
        name(before.content_type ?? ''),
        ' to ',
        name(after.content_type ?? ''),
        '.',
      ),
    before.session !== after.session &&
      hint(
        after.session ? `The key was attached to session ${after.session}.` : 'The key was detached from its session.',
      ),
    before.expires_at !== after.expires_at &&
      hint(after.expires_at ? `The key's deadline was set to ${after.expires_at}.` : "The key's deadline was removed."),
  ];
}

/** @type {(before: string, after: string) => View} */
export function textDiff(before, after) {
  if (before === after) return hint('The value did not change.');
  const { edits, isMinimal } = diffLines(splitLines(before), splitLines(after));
  const rows = numbered(edits);
  const changed = rows.filter((row) => row.kind !== 'same');
  const added = changed.filter((row) => row.kind === 'added').length;
  const namesEndings = new Set(changed.map((row) => endingOf(row.line))).size > 1;

  /** @type {View[]} */
  const drawn = [];
  let [skipped, hidden] = [0, changed.length];
  for (const [index, row] of rows.entries()) {
    if (drawn.length >= SHOWN_ROWS) break;
    const nearby = rows.slice(Math.max(index - CONTEXT_LINES, 0), index + CONTEXT_LINES + 1);
    if (nearby.every((it) => it.kind === 'same')) {
      skipped += 1;
      continue;
    }
    if (skipped > 0) drawn.push(gap(skipped));
    drawn.push(drawRow(row, namesEndings));
    skipped = 0;
    if (row.kind !== 'same') hidden -= 1;
  }
  if (skipped > 0) drawn.push(gap(skipped));
  return [
    h('div.diff', { role: 'group', 'aria-label': 'Changed lines', tabindex: 0 }, drawn),
    hint(
      `${plural(changed.length - added, 'line')} removed, ${count(added)} added.`,
      !isMinimal &&
        ' The values differ in too many lines to match them up, so some unchanged lines are shown as replaced.',
      hidden > 0 && h('strong', null, ` The last ${plural(hidden, 'changed line is', 'changed lines are')} not shown.`),
    ),
  ];
}

/** @type {(edits: import('./diff.js').Edit[]) => Row[]} */
function numbered(edits) {
  let [from, to] = [0, 0];
  /** @type {Row[]} */
  let removed = [];
  let paired = 0;
  return edits.map(({ kind, line }) => {
    /** @type {Row} */
    const row = { kind, line, from: kind === 'added' ? undefined : ++from, to: kind === 'removed' ? undefined : ++to };
    if (kind === 'same') [removed, paired] = [[], 0];
    else if (kind === 'removed') removed.push(row);
    else if (paired < removed.length)
      [row.partner, removed[paired].partner, paired] = [removed[paired].line, line, paired + 1];
    return row;
  });
}

/** @type {(lines: number) => View} */
function gap(lines) {
  return h('div.gap', null, plural(lines, 'unchanged line'));
}

/** @type {(row: Row, namesEndings: boolean) => View} */
function drawRow({ kind, line, from, to, partner }, namesEndings) {
  const text = withoutEnding(line);
  const content =
    partner === undefined
      ? clip(text, kind === 'same' ? 'unchanged' : 'changed')
      : highlight(text, withoutEnding(partner));
  const ending = namesEndings && kind !== 'same' && h('small', null, ENDING_NAMES.get(endingOf(line)));
  return h(
    'div.line',
    { class: kind },
    [from, to].map((number) => h('span.number', { 'aria-hidden': 'true' }, number)),
    h('span.sign', null, SIGNS[kind]),
    h('span.text', null, content, ending),
  );
}

/** @type {(line: string) => string} */
function withoutEnding(line) {
  return line.slice(0, line.length - endingOf(line).length);
}

/** Marks the words of a line from the first to the last that differ from its partner. @type {(text: string, partner: string) => View} */
function highlight(text, partner) {
  const [own, other] = [text, partner].map((line) => line.match(/\w{1,40}|./gsu) ?? []);
  const shorter = Math.min(own.length, other.length);
  let [head, tail] = [0, 0];
  while (head < shorter && own[head] === other[head]) head += 1;
  while (head + tail < shorter && own.at(-1 - tail) === other.at(-1 - tail)) tail += 1;
  const [start, middle, end] = [
    own.slice(0, head),
    own.slice(head, own.length - tail),
    own.slice(own.length - tail),
  ].map((part) => part.join(''));
  return [clip(start, 'unchanged'), middle && h('mark', null, clip(middle, 'changed')), clip(end, 'unchanged')];
}

/** @type {(text: string, kind: keyof typeof SHOWN_CHARACTERS) => View} */
function clip(text, kind) {
  const half = SHOWN_CHARACTERS[kind] / 2;
  if (text.length <= 2.5 * half) return reveal(text, INVISIBLE);
  const omitted = h('small', null, `${count(text.length - 2 * half)} characters not shown`);
  return [reveal(text.slice(0, half), INVISIBLE), omitted, reveal(text.slice(-half), INVISIBLE)];
}
