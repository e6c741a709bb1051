// Edits a text value, and saves it on the condition that the key is still what the user compared it with.

import { confirmAction } from '../../ui/confirm.js';
import { h } from '../../ui/dom.js';
import { VERBATIM } from '../../ui/fields.js';
import { bytes } from '../../ui/format.js';
import { hint, name, notice } from '../../ui/text.js';
import { jsonError, sizeOf } from '../../ui/value.js';
import { labelOf, toBytes, toText } from './address.js';
import { textDiff } from './diff-view.js';
import { textOf } from './entry.js';
import { fromField, toField } from './line-endings.js';

/** @typedef {import('./entry.js').Entry} Entry */
/**
 * @typedef {object} Draft
 * @property {Entry | null} base The version at which editing began, or `null` for a new key.
 * @property {string} original The exact value of `base`.
 * @property {string} text The content of the text field.
 * @property {string} contentType Used if the draft creates the key.
 * @property {string} [comment] The comment of an attempt to save that conflicted.
 */

/** A text field with more than this responds slowly to typing. */
export const EDITABLE_BYTES = 256 * 1024;
export const COMMENT_INPUT = {
  name: 'comment',
  label: 'Comment (stored only under a versioned prefix)',
  maxLength: 512,
  isOptional: true,
};
/** The errors with which a write's precondition fails. */
export const CONFLICTS = ['revision_mismatch', 'already_exists', 'key_not_found'];
const TEXT_TYPE = 'text/plain; charset=utf-8';
const CONTENT_TYPES = [TEXT_TYPE, 'application/json', 'application/yaml', 'application/toml', 'application/xml'];

/** Returns `null` if the value can be edited. @type {(entry: Entry) => string | null} */
export function whyNotEditable(entry) {
  if (sizeOf(entry) > EDITABLE_BYTES) return `Values above ${bytes(EDITABLE_BYTES)} are too large to edit here.`;
  return textOf(entry) === null ? 'This value is binary, so it cannot be edited here.' : null;
}

/** @type {(base: Entry | null) => Draft} */
export function startDraft(base) {
  const original = (base && textOf(base)) ?? '';
  return { base, original, text: toField(original), contentType: base?.content_type ?? TEXT_TYPE };
}

/** @type {(draft: Draft) => boolean} */
export function isEdited({ text, original }) {
  return text !== toField(original);
}

/** @type {(draft: Draft, redraw: () => void) => View} */
export function contentTypeField(draft, redraw) {
  /** @type {(event: { currentTarget: HTMLSelectElement }) => void} */
  const onchange = ({ currentTarget }) => {
    draft.contentType = currentTarget.value;
    redraw();
  };
  const options = CONTENT_TYPES.map((type) => h('option', { key: type }, type));
  return h('label.type', null, 'Content type', h('select', { value: draft.contentType, onchange }, options));
}

/** @type {(draft: Draft, key: Uint8Array, redraw: () => void) => View} */
export function valueField(draft, key, redraw) {
  /** @type {(event: { currentTarget: HTMLTextAreaElement }) => void} */
  const oninput = ({ currentTarget }) => {
    draft.text = currentTarget.value;
    redraw();
  };
  const rows = Math.min(Math.max(draft.original.split('\n', 25).length + 2, 10), 24);
  const kept = [
    draft.original.includes('\r') && 'line endings',
    draft.original.startsWith('\ufeff') && 'byte-order mark',
  ].filter(Boolean);
  return [
    h('textarea', {
      key: 'value',
      'aria-label': 'Value',
      placeholder: 'Value',
      value: draft.text,
      rows,
      oninput,
      ...VERBATIM,
    }),
    kept.length > 0 && hint(`Saving keeps the value's ${kept.join(' and ')}.`),
    draft.text !== '' && jsonWarning(draft, key),
  ];
}

/** @type {(draft: Draft, key: Uint8Array) => View} */
function jsonWarning({ text, original, contentType }, key) {
  const isDeclared = /^[^;]*[/+]json\s*(;|$)/i.test(contentType) || labelOf(key).endsWith('.json');
  // curl stores JSON as plain text unless it is given a content type.
  const isJson = isDeclared || (/^\s*[[{]/.test(original) && jsonError(toField(original)) === null);
  const error = isJson && jsonError(text);
  return error && notice('warn', 'This is not valid JSON: ', name(error, 200));
}

/**
 * Shows how the draft differs from `current`, and writes it if the user confirms and the key is still `current`.
 * @param {Uint8Array} key
 * @param {Draft} draft
 * @param {Entry | null} current
 * @returns {Promise<'saved' | 'conflict' | 'cancelled'>}
 */
export async function reviewAndSave(key, draft, current) {
  // Encoding replaces any half of a surrogate pair, so the diff shows what will be stored.
  const body = toText(toBytes(fromField(draft.text, draft.original))) ?? '';
  const before = current ? textOf(current) : '';
  const overwrites = current !== null && current.mod_revision !== draft.base?.mod_revision;
  const label = overwrites ? 'Overwrite' : current ? 'Save' : 'Create';
  const condition = current ? ['If-Match', String(current.mod_revision)] : ['If-None-Match', '*'];
  const headers = Object.fromEntries([['Content-Type', current?.content_type ?? draft.contentType], condition]);
  const outcome = await confirmAction({
    title: [label, ' ', name(labelOf(key)), '?'],
    detail: [
      overwrites && notice('warn', 'Your draft replaces a change that was made while you were editing.'),
      before === null && hint('The current value is binary, and is replaced entirely.'),
      body === '' && !before ? hint('The value is empty.') : textDiff(before ?? '', body),
      jsonWarning(draft, key),
      sessionNotice(draft.base, current),
      hint(
        current
          ? `The write is rejected if the key has changed since revision ${current.mod_revision}.`
          : 'The write is rejected if the key exists.',
      ),
    ],
    label,
    isDestructive: overwrites,
    fields: [{ ...COMMENT_INPUT, initial: draft.comment }],
    requests: ({ comment }) => [
      {
        method: 'PUT',
        path: 'v1/kv',
        params: { key, keep_session: Boolean(current?.session ?? current?.expires_at), comment: comment || null },
        headers,
        body,
      },
    ],
    handles: CONFLICTS,
  });
  if (!outcome) return 'cancelled';

  draft.comment = outcome.values.comment;
  return outcome.error ? 'conflict' : 'saved';
}

/** @type {(base: Entry | null, current: Entry | null) => View} */
function sessionNotice(base, current) {
  if (current?.session)
    return hint(
      `The key stays attached to session ${current.session}, and by default is deleted when that session ends.`,
    );
  if (current?.expires_at) return hint('The key keeps its deadline.');
  if (base?.expires_at) return notice('warn', 'The key no longer has a deadline, so it will not expire.');
  return base?.session && notice('warn', 'The key is no longer attached to a session, so it will not expire.');
}
