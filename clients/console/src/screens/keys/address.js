// Converts between keys, which are any bytes, and their addresses and labels.
//
// A key is at `#/keys/NAME` and a folder at `#/keys?prefix=NAME`. With `base64=true`, NAME is in base64.

import { ApiError } from '../../api/http.js';
import { href } from '../../router.js';
import { heading } from '../../ui/text.js';
import { decodeBase64 } from '../../ui/value.js';

export const SLASH = 0x2f;
const SHOWN_PARENTS = 8;
const UTF8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** @type {(text: string) => Uint8Array} */
export function toBytes(text) {
  return new TextEncoder().encode(text);
}

/** Returns `null` if the bytes are not UTF-8. @type {(key: Uint8Array) => string | null} */
export function toText(key) {
  try {
    return UTF8.decode(key);
  } catch {
    return null;
  }
}

/** Takes the two fields, such as `key` and `key_base64`, of which a response has one. @type {(text?: string, base64?: string) => Uint8Array} */
export function fromWire(text, base64) {
  return base64 === undefined ? toBytes(text ?? '') : decodeBase64(base64);
}

/** Returns a key as text, with bytes such as `\xff` in place of anything that is not UTF-8. @type {(key: Uint8Array) => string} */
export function labelOf(key) {
  const whole = toText(key);
  if (whole !== null) return whole;
  let label = '';
  for (let at = 0; at < key.length;) {
    const length = [1, 2, 3, 4].find((it) => toText(key.subarray(at, at + it)) !== null);
    label += length ? toText(key.subarray(at, at + length)) : `\\x${key[at].toString(16)}`;
    at += length ?? 1;
  }
  return label;
}

/** @type {(route: Route) => Uint8Array} */
export function keyOf(route) {
  return fromAddress(route.path.join('/'), route);
}

/** @type {(route: Route) => Uint8Array} */
export function prefixOf(route) {
  return fromAddress(route.params.get('prefix') ?? '', route);
}

/** @type {(text: string, route: Route) => Uint8Array} */
function fromAddress(text, { params }) {
  try {
    return params.has('base64') ? decodeBase64(text) : toBytes(text);
  } catch {
    throw new ApiError(400, { code: 'invalid_argument', detail: 'the key in the address is not valid base64' });
  }
}

/** @type {(text: string) => number} */
export function parseRevision(text) {
  if (/^\d{1,15}$/.test(text)) return Number(text);
  throw new ApiError(400, { code: 'invalid_argument', detail: `"${text}" is not a revision number` });
}

/** @type {(key: Uint8Array) => { text: string, base64: boolean }} */
function toAddress(key) {
  const text = toText(key);
  return { text: text ?? btoa(Array.from(key, (byte) => String.fromCharCode(byte)).join('')), base64: text === null };
}

/** @type {(key: Uint8Array, params?: import('../../api/http.js').Params) => string} */
export function keyHref(key, params) {
  const { text, base64 } = toAddress(key);
  return href(['keys', text], { base64, ...params });
}

/** @type {(prefix: Uint8Array, params?: import('../../api/http.js').Params) => string} */
export function folderHref(prefix, params) {
  const { text, base64 } = toAddress(prefix);
  return href(['keys'], { prefix: text || null, base64, ...params });
}

/** The title of a key or folder: its last segment, after links to the folders above. @type {(key: Uint8Array, actions?: View) => View} */
export function keyHeading(key, actions) {
  const ends = [...key.keys()].filter((at) => key[at] === SLASH && at < key.length - 1).map((at) => at + 1);
  const shown = ends.slice(-SHOWN_PARENTS);
  /** @type {[string, string][]} */
  const folders = shown.map((end, index) => [
    labelOf(key.subarray(shown[index - 1] ?? 0, end)),
    folderHref(key.subarray(0, end)),
  ]);
  return heading(labelOf(key.subarray(ends.at(-1) ?? 0)), { parents: [['Keys', href(['keys'])], ...folders], actions });
}
