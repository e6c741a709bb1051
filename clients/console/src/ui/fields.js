// Draws the fields of a dialog.

import { h } from './dom.js';

/** What the user has entered, by the name of the field. @typedef {Record<string, string>} Values */
/**
 * @typedef {object} Field
 * @property {string} name
 * @property {string} label
 * @property {string} [initial]
 * @property {string} [example]
 * @property {number} [maxLength]
 * @property {boolean} [isOptional]
 * @property {number} [rows] Makes it a text area, whose value is not trimmed.
 * @property {[value: string, label: string][]} [choices] Makes it a menu, which starts at its first choice.
 * @property {(values: Values) => boolean} [isShown]
 * @property {(values: Values) => string | false} [error] Why the value cannot be sent.
 */

/** The attributes of a field whose text must stay exactly as it is typed. */
export const VERBATIM = { autocapitalize: 'none', autocomplete: 'off', autocorrect: 'off', spellcheck: 'false' };

/** @type {(fields: Field[]) => Values} */
export function initialValues(fields) {
  return Object.fromEntries(fields.map((it) => [it.name, it.initial ?? it.choices?.[0][0] ?? '']));
}

/** @type {(fields: Field[], values: Values) => Field[]} */
export function shownFields(fields, values) {
  return fields.filter((it) => it.isShown?.(values) ?? true);
}

/** @type {(field: Field, state: { value: string, isLocked: boolean, hasFocus: boolean }, onchange: (value: string) => void) => View} */
export function fieldView(field, { value, isLocked, hasFocus }, onchange) {
  const { name, label, rows, choices, example, isOptional } = field;
  /** @type {(event: { currentTarget: HTMLInputElement }) => void} */
  const oninput = ({ currentTarget }) => onchange(rows ? currentTarget.value : currentTarget.value.trim());
  const control = { value, oninput, autofocus: hasFocus, required: !isOptional };
  const placeholder = example && `e.g. ${example}`;
  const text = { ...control, placeholder, maxlength: field.maxLength, readonly: isLocked, autocapitalize: 'none' };

  if (choices) {
    const options = choices.map(([choice, title]) => h('option', { key: choice, value: choice }, title));
    return h('label', { key: name }, label, h('select', { ...control, disabled: isLocked }, options));
  }
  return h(
    'label',
    { key: name },
    label,
    rows
      ? h('textarea', { ...text, rows, spellcheck: 'false' })
      : h('input', { ...text, pattern: !isOptional && '.*\\S.*' }),
  );
}
