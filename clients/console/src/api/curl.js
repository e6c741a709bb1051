// Writes a request as a curl command for a POSIX shell.

import { urlOf } from './http.js';

/** Characters that a terminal or the clipboard would change or hide. */
const UNPRINTABLE = /[^\P{C}\n]|[\u2028\u2029]/u;

/** Quotes text as one shell word. @type {(text: string) => string} */
export function quote(text) {
  return /^[\w./:=-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`;
}

/**
 * The command refers to the token by a variable, so that it is safe to share.
 * @type {(request: import('./http.js').Request, needsToken: boolean) => string}
 */
export function curl(request, needsToken) {
  const { method = 'GET', headers = {}, body } = request;
  const words = ['curl', ...(method === 'GET' ? [] : ['-X', method]), quote(urlOf(request))];
  if (needsToken) words.push('-H "Authorization: Bearer $CORACLE_TOKEN"');
  for (const [name, value] of Object.entries(headers)) words.push('-H', quote(`${name}: ${value}`));
  if (body === undefined) return words.join(' ');
  // One argument is limited to 128 KiB, but the shell's built-in printf is not.
  if (!UNPRINTABLE.test(body) && body.length < 30_000) return [...words, '--data-raw', quote(body)].join(' ');
  const encoded = btoa(Array.from(new TextEncoder().encode(body), (byte) => String.fromCharCode(byte)).join(''));
  return `printf %s ${encoded} | base64 -d | ${words.join(' ')} --data-binary @-`;
}
