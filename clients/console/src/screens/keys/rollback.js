// Compares two revisions of a versioned key or folder, and rolls back on the condition that the comparison still holds.

import { ApiError } from '../../api/http.js';
import { confirmAction } from '../../ui/confirm.js';
import { h } from '../../ui/dom.js';
import { elapsed } from '../../ui/format.js';
import { hint, name, notice, series } from '../../ui/text.js';
import { fromWire, labelOf } from './address.js';
import { entryDiff } from './diff-view.js';
import { COMMENT_INPUT, CONFLICTS } from './editor.js';

/** @typedef {{ key: Uint8Array, prefix?: undefined } | { key?: undefined, prefix: Uint8Array }} Scope */
/**
 * @typedef {object} Comparison
 * @property {Schemas['KeyDiff']} [diff] The first page. Absent if the revisions cannot be compared.
 * @property {string} [obstacle] Why they cannot.
 * @property {View} [drawn] The keys of `diff`, which are costly to draw.
 * @property {string[]} [skipped] The keys that a rollback leaves alone.
 */
/** @typedef {(reader: Reader, scope: Scope, revision: number, from?: number) => Promise<Comparison>} Loader */

const SHOWN_KEYS = 50;

/** @type {(reader: Reader, params: import('../../api/http.js').Params) => Promise<Comparison>} */
async function compare(reader, params) {
  try {
    return { diff: await reader.get('v1/versions/diff', { ...params, limit: SHOWN_KEYS }) };
  } catch (error) {
    if (!(error instanceof ApiError && ['compacted', 'epoch_changed'].includes(error.code))) throw error;
    return { obstacle: error.message };
  }
}

/** Loads what changed up to a revision, by default at that revision alone. @type {Loader} */
export async function loadChange(reader, scope, revision, from = Math.max(revision - 1, 0)) {
  const found = await compare(reader, { ...scope, from, to: revision });
  return { ...found, drawn: found.diff && drawKeys(found.diff) };
}

/** Loads what a rollback to a revision would change, which is the reverse of the changes since. @type {Loader} */
export async function loadRollback(reader, scope, revision) {
  const { diff: since, obstacle } = await compare(reader, { ...scope, from: revision });
  if (!since) return { obstacle };
  const isSkipped = (/** @type {Schemas['KeyDifference']} */ it) => it.before?.session ?? it.after?.session;
  // A version whose deadline has passed is not restored.
  const items = since.items
    .filter((it) => !isSkipped(it))
    .map((it) => ({ ...it, before: it.after, after: hasExpired(it.before) ? null : it.before }))
    .filter((it) => it.before ?? it.after);
  const diff = { ...since, items, from: since.to, to: since.from };
  return { diff, drawn: drawKeys(diff), skipped: since.items.filter(isSkipped).map(keyLabel) };
}

/** @type {(entry: Schemas['KeyDifference']['before']) => boolean} */
function hasExpired(entry) {
  return entry?.expires_at ? elapsed(entry.expires_at) >= 0 : false;
}

/** @type {(difference: Schemas['KeyDifference']) => string} */
function keyLabel({ key, key_base64: base64 }) {
  return labelOf(fromWire(key, base64));
}

/** @type {(diff: Schemas['KeyDiff']) => View} */
function drawKeys({ items }) {
  return items.map((it) => [
    h('p', null, h('strong', null, name(keyLabel(it), 160)), !it.after ? ' is deleted' : !it.before && ' is created'),
    entryDiff(it.before ?? null, it.after ?? null),
  ]);
}

/** @type {(comparison: Comparison) => boolean} */
export function hasRollback({ diff }) {
  return diff !== undefined && (diff.items.length > 0 || Boolean(diff.next_cursor));
}

/** @type {(comparison: Comparison, ifEmpty: string) => View} */
export function comparisonView({ diff, obstacle, drawn, skipped = [] }, ifEmpty) {
  if (!diff) return notice('warn', 'There is nothing to compare with: ', name(obstacle ?? '', 800));
  const names = skipped.map((it) => name(it));
  return [
    diff.next_cursor
      ? notice('warn', 'More keys may differ than are shown here. `coracle kv diff` shows all of them.')
      : diff.items.length === 0 && hint(ifEmpty),
    drawn,
    names.length > 0 && hint('Keys with a session are left alone: ', series(names), '.'),
  ];
}

/** @type {(scope: Scope, comparison: Comparison, initial: string) => Promise<import('../../ui/confirm.js').Outcome | null>} */
export async function confirmRollback(scope, comparison, initial) {
  const { diff } = comparison;
  if (!diff) return null;
  const [revision, label] = [diff.to, labelOf(scope.key ?? scope.prefix)];
  return confirmAction({
    title: ['Roll ', label ? name(label) : 'all keys', ` back to revision ${revision}?`],
    detail: [
      comparisonView({ ...comparison, drawn: drawKeys(diff) }, ''),
      hint(`The rollback is one new write. It is rejected if a selected key has changed since revision ${diff.from}.`),
    ],
    label: 'Roll back',
    isDestructive: true,
    fields: [{ ...COMMENT_INPUT, label: 'Comment (optional)', initial }],
    requests: ({ comment }) => [
      {
        method: 'POST',
        path: 'v1/versions/rollback',
        params: { ...scope, revision, if_unchanged_since: diff.from, comment: comment || null },
      },
    ],
    handles: CONFLICTS,
  });
}
