/** Validates endpoints, and encodes names, keys and parameters so that user text stays text in a URL. */

import { describe, invalid, isBytes, text } from '../arguments.js';
import { InvalidError } from '../errors.js';

type Scalar = string | number | boolean | Uint8Array;
/** Query parameters. `undefined` is omitted, and an array repeats the parameter. */
export type Query = Readonly<Record<string, Scalar | readonly Scalar[] | undefined>>;

const UNRESERVED = /^[\w.~-]*$/;
/** Text in which only colons need escaping. A busy worker sends one such receipt for each job. */
const RECEIPT_LIKE = /^[\w.:~-]*$/;
const encoder = new TextEncoder();

/** Percent-encodes everything except `A-Za-z0-9-._~`. */
export function encode(value: string | Uint8Array, what: string): string {
  if (typeof value === 'string' && UNRESERVED.test(value)) return value;
  if (typeof value === 'string' && RECEIPT_LIKE.test(value)) return value.replaceAll(':', '%3A');
  let encoded = '';
  for (const byte of isBytes(value) ? value : encoder.encode(text(value, what))) {
    const character = String.fromCharCode(byte);
    encoded += UNRESERVED.test(character) ? character : `%${byte.toString(16).toUpperCase().padStart(2, '0')}`;
  }
  return encoded;
}

/** Encodes a name as one path segment. */
export function segment(name: string, what = 'the name'): string {
  if (text(name, what) === '' || name === '.' || name === '..') {
    throw new InvalidError(`${what} cannot be ${describe(name)}, because a URL cannot address it`);
  }
  return encode(name, what);
}

/** Returns the URL path of a key. A key that URL libraries or proxies would rewrite goes into the query. */
export function keyPath(key: string | Uint8Array): string {
  const encoded = encode(key, 'the key');
  if (encoded === '') throw new InvalidError('the key cannot be empty');
  const path = encoded.replaceAll('%2F', '/');
  return /(^|\/)\.{0,2}(\/|$)/.test(path) ? `/v1/kv?key=${encoded}` : `/v1/kv/${path}`;
}

export function withQuery(path: string, query: Query): string {
  let target = path;
  for (const name in query) {
    const value = query[name];
    if (value === undefined) continue;
    for (const item of Array.isArray(value) ? (value as Scalar[]) : [value as Scalar]) {
      target += `${target.includes('?') ? '&' : '?'}${encode(name, 'a parameter')}=${parameter(item, name)}`;
    }
  }
  return target;
}

function parameter(value: Scalar, name: string): string {
  if (typeof value === 'boolean') return String(value);
  if (typeof value !== 'number') return encode(value, name);
  if (Math.abs(value) <= Number.MAX_SAFE_INTEGER) return String(value);
  throw invalid(name, 'a number within ±(2^53 − 1)', value);
}

/** Returns base URLs without a trailing slash. The default scheme is `http`, and a path is relative to `page`. */
export function parseEndpoints(urls: string | readonly string[], page: string | undefined): string[] {
  const lists: readonly unknown[] = Array.isArray(urls) ? urls : [urls];
  if (lists.some((item) => typeof item === 'string' && item.includes('@'))) {
    throw new InvalidError('a URL must not contain a user or password: use the user and password options');
  }
  const items = lists.flatMap((item) => text(item, 'url').split(','));
  const endpoints = items.map((item) => item.trim()).filter(Boolean);
  if (endpoints.length === 0) throw new InvalidError('url is empty: give the URL of at least one node');
  return endpoints.map((endpoint) => parseEndpoint(endpoint, page));
}

function parseEndpoint(given: string, page: string | undefined): string {
  if (/[?#]/.test(given)) throw new InvalidError("a node's URL must not have a query or fragment");
  const wrong = (): Error => invalid('url', 'like http://127.0.0.1:7070, with commas between nodes', given);
  const isPath = /^\.{0,2}\/(?!\/)/.test(given);
  let url;
  try {
    url = isPath ? new URL(given, page) : new URL(given.includes('://') ? given : `http://${given}`);
  } catch {
    throw wrong();
  }
  // The parser reads `7070` and `10.0.1` as IPv4 addresses, and `http:/host` as the host `http`.
  const isRewritten = !isPath && /^[\d.]+$/.test(url.hostname) && !given.includes(url.hostname);
  const isMistyped = /^https?$|[;"'${=*]/.test(url.hostname) || /\s|:\/\/.*:\/\//.test(given);
  if (!/^https?:$/.test(url.protocol) || isRewritten || isMistyped) throw wrong();
  if (/^\/v1(\/|$)/.test(url.pathname)) throw invalid('url', `a base URL such as ${url.origin}`, given);
  return url.href.replace(/\/+$/, '');
}
