// The fields with which a user writes a message for a queue or topic, and the request that they describe.

import { jsonError } from './value.js';

/** @typedef {import('./fields.js').Field} Field */
/** @typedef {import('./fields.js').Values} Values */

const JSON_TYPE = 'application/json';
/** A browser cannot send other characters in a header as UTF-8. */
const HEADER = /^([\w.-]+) *: *([ -~]*)$/;

/** Each of `options` is named after its query parameter. @type {(options: Field[]) => Field[]} */
export function messageFields(options) {
  return [
    { name: 'value', label: 'Value', rows: 5, isOptional: true, error: valueError },
    {
      name: 'type',
      label: 'Content type',
      choices: [
        ['text/plain; charset=utf-8', 'Text'],
        [JSON_TYPE, 'JSON'],
      ],
    },
    ...options.map((it) => ({ ...it, label: `${it.label} (optional)`, isOptional: true })),
    {
      name: 'headers',
      label: 'Headers (optional, one per line)',
      example: 'trace-id: 4711',
      rows: 2,
      isOptional: true,
      error: headerError,
    },
  ];
}

/** @type {(path: string, values: Values) => import('../api/http.js').Request} */
export function messageRequest(path, { value, type, headers, ...options }) {
  const meta = parseHeaders(headers).flatMap((it) => (it ? [[`Coracle-Meta-${it[1]}`, it[2]]] : []));
  return {
    method: 'POST',
    path,
    params: Object.fromEntries(Object.entries(options).filter(([, option]) => option !== '')),
    headers: { 'Content-Type': type, ...Object.fromEntries(meta) },
    body: value,
  };
}

/** @type {(text: string) => (RegExpExecArray | null)[]} */
function parseHeaders(text) {
  const lines = text.split('\n').map((line) => line.trim());
  return lines.filter(Boolean).map((line) => HEADER.exec(line));
}

/** @type {(values: Values) => string | false} */
function headerError({ headers }) {
  const names = parseHeaders(headers).map((it) => it?.[1].toLowerCase());
  if (names.includes(undefined)) return 'Write each header as "name: value", in ASCII.';
  return new Set(names).size < names.length && 'Two headers have the same name.';
}

/** @type {(values: Values) => string | false} */
function valueError({ value, type }) {
  const error = type === JSON_TYPE && jsonError(value);
  return error ? `The value is not JSON: ${error}` : false;
}
