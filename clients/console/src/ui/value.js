// Shows stored values from their exact bytes. A value is never parsed and serialized again, which would round numbers.

import { h } from './dom.js';
import { bytes } from './format.js';
import { hint, name } from './text.js';

/** @typedef {{ value_base64?: string | null, content_type?: string | null, truncated?: boolean | null }} Stored */

/** Laying out much more text than this makes a browser unresponsive. */
const SHOWN_BYTES = 64 * 1024;
const HEX_BYTES = 1024;
const JSON_DEPTH = 32;

/** @type {(base64: string) => Uint8Array<ArrayBuffer>} */
export function decodeBase64(base64) {
  return Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
}

/**
 * Returns the bytes as text, or `null` if they are binary. If `isCut`, they may end in the middle of a character.
 * @type {(data: Uint8Array, isCut?: boolean) => string | null}
 */
export function decodeText(data, isCut = false) {
  try {
    return data.includes(0)
      ? null
      : new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(data, { stream: isCut });
  } catch {
    return null;
  }
}

/** The size of a value in bytes. @type {(stored: Stored) => number} */
export function sizeOf({ value_base64: base64 }) {
  return base64 ? (base64.length / 4) * 3 - base64.slice(-2).replace(/[^=]/g, '').length : 0;
}

/** @type {(stored: Stored, limit: number) => { data: Uint8Array, text: string | null, size: number, isCut: boolean }} */
function head(stored, limit) {
  const data = decodeBase64((stored.value_base64 ?? '').slice(0, Math.ceil(limit / 3) * 4));
  const size = sizeOf(stored);
  const isCut = size > data.length || Boolean(stored.truncated);
  return { data, text: decodeText(data, isCut), size, isCut };
}

/** The start of a value, on one line. @type {(stored: Stored, limit?: number) => View} */
export function valuePreview(stored, limit = 120) {
  const { text, size, isCut } = head(stored, limit * 3);
  if (size === 0) return h('span.muted', null, 'empty');
  if (text === null) return h('span.muted', null, 'binary data');
  return h('code.preview', null, name(text.replace(/\s+/g, ' ') + (isCut ? '…' : ''), limit));
}

/** A value as indented JSON, text or hexadecimal bytes. @type {(stored: Stored) => View} */
export function valueBlock(stored) {
  const { data, text, size, isCut } = head(stored, SHOWN_BYTES);
  if (size === 0) return hint('The value is empty.');
  const shown = text === null ? data.subarray(0, HEX_BYTES) : data;
  return [
    h('pre.value', { tabindex: 0 }, text === null ? hex(shown) : isCut ? text : indentJson(text)),
    (isCut || shown.length < size) && hint(`Only the first ${bytes(shown.length)} are shown.`),
  ];
}

/** @type {(data: Uint8Array) => string} */
function hex(data) {
  const cells = Array.from(
    data,
    (byte, index) => byte.toString(16).padStart(2, '0') + (index % 16 === 15 ? '\n' : ' '),
  );
  return cells.join('').trimEnd();
}

/** Returns why the text is not JSON, or `null` if it is. @type {(text: string) => string | null} */
export function jsonError(text) {
  try {
    JSON.parse(text);
    return null;
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}

/**
 * Indents one line of JSON by changing only the whitespace between its tokens. Any other text is returned as it is.
 * @type {(text: string) => string}
 */
export function indentJson(text) {
  if (!/^[[{][^\n]*\n?$/.test(text) || jsonError(text)) return text;
  let depth = 0;
  const newLine = () => `\n${'  '.repeat(Math.min(depth, JSON_DEPTH))}`;
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\[\s*\]|\{\s*\}|[[\]{},:]|\s+/g, (token) => {
    if (token === '[' || token === '{') depth += 1;
    if (token === ']' || token === '}') depth -= 1;
    if (token === '[' || token === '{' || token === ',') return token + newLine();
    if (token === ']' || token === '}') return newLine() + token;
    return token === ':' ? ': ' : token.trim();
  });
}
