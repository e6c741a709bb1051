// Sends one request to the node that served the console. The shared worker uses this module too.

import { observeClock } from './clock.js';

/**
 * Query parameters. `undefined`, `null` and `false` are left out, an array repeats its parameter, and bytes are sent exactly.
 * @typedef {Record<string, string | number | boolean | string[] | Uint8Array | null | undefined>} Params
 */
/**
 * @typedef {object} Request
 * @property {string} [method] The default is GET.
 * @property {string} path Relative to the API's root, such as `v1/locks/deploy`. Build it with {@link path}.
 * @property {Params} [params]
 * @property {Record<string, string>} [headers]
 * @property {string} [body]
 */

/** The API's root, including the path prefix of any proxy. This file is at `console/api/` below it. */
export const ROOT = new URL('../../', import.meta.url);

/** A failed request. `status` is 0 if no response arrived. */
export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {Partial<Schemas['Problem']> & { detail: string }} problem
   */
  constructor(status, problem) {
    // Advice on idempotency keys is meant for programs. The console sets those keys itself.
    super(problem.detail.replace(/; retry [^;]*Idempotency-Key.*/, ''));
    this.status = status;
    this.problem = problem;
    /** @type {string} */
    this.code = problem.code ?? 'unreachable';
  }

  /** Whether the same request may succeed later. @returns {boolean} */
  get isTemporary() {
    return this.status === 0 || this.status === 429 || this.status >= 500;
  }

  /** Whether the node responded, but could not reach a leader in time. @returns {boolean} */
  get lacksLeader() {
    return [503, 504].includes(this.status) && this.code !== 'unreachable';
  }
}

/**
 * A template tag that escapes names as path segments, as in path`v1/locks/${name}`.
 * @type {(parts: TemplateStringsArray, ...names: (string | number)[]) => string}
 */
export function path(parts, ...names) {
  const segments = names.map((name) => {
    // A URL parser would resolve or skip these, and so address another resource.
    if (['', '.', '..'].includes(String(name))) {
      throw new ApiError(400, { code: 'invalid_argument', detail: `"${name}" is not a valid name` });
    }
    return encodeURIComponent(name);
  });
  return String.raw({ raw: parts }, ...segments);
}

/** Returns a query string with its `?`, or nothing if there are no parameters. @type {(params?: Params) => string} */
export function query(params = {}) {
  const pairs = Object.entries(params).flatMap(([name, value]) =>
    value === undefined || value === null || value === false
      ? []
      : [value].flat().map((one) => `${name}=${percentEncode(one).replaceAll('%2F', '/')}`),
  );
  return pairs.length > 0 ? `?${pairs.join('&')}` : '';
}

/** @type {(value: string | number | boolean | Uint8Array) => string} */
function percentEncode(value) {
  if (!(value instanceof Uint8Array)) return encodeURIComponent(value);
  const encode = (/** @type {number} */ byte) =>
    byte < 0x80 ? encodeURIComponent(String.fromCharCode(byte)) : `%${byte.toString(16).toUpperCase()}`;
  return Array.from(value, encode).join('');
}

/** @type {(request: Request) => string} */
export function urlOf(request) {
  return ROOT.href + request.path + query(request.params);
}

/** @type {(token: string | null) => boolean} */
export function isPassword(token) {
  return token?.startsWith('Basic ') ?? false;
}

/**
 * Sends a request, and returns its successful response.
 * @param {Request} request
 * @param {string | null} token
 * @param {AbortSignal} signal
 * @returns {Promise<Response>}
 * @throws {ApiError}
 */
export async function send(request, token, signal) {
  const headers = {
    // With this header, a 401 does not make the browser open its password dialog.
    'Coracle-Console': '1',
    'Coracle-Values': 'base64',
    ...(token !== null && { Authorization: isPassword(token) ? token : `Bearer ${token}` }),
    ...request.headers,
  };
  const { method = 'GET', body = null } = request;
  const sent = Date.now();
  const response = await fetch(urlOf(request), { method, headers, body, signal, cache: 'no-store' }).catch(() => {
    throw new ApiError(0, { detail: 'the node did not respond' });
  });
  observeClock(response, sent);
  if (response.ok) return response;
  if (response.headers.get('Content-Type')?.startsWith('application/problem+json')) {
    throw new ApiError(response.status, /** @type {Schemas['Problem']} */ (await readJson(response)));
  }
  throw new ApiError(response.status, { detail: `the node or a proxy responded with status ${response.status}` });
}

/** Returns a response's body, or `null` if it is empty. @type {(response: Response) => Promise<unknown>} */
export async function readJson(response) {
  try {
    return parseJson((await response.text()) || 'null');
  } catch {
    throw new ApiError(0, { detail: 'the response was incomplete, or did not come from Coracle' });
  }
}

/**
 * Parses JSON, but returns an integer that a JavaScript number would round as a string of its digits.
 * @type {(text: string) => unknown}
 */
export function parseJson(text) {
  const exact = /\d{16}/.test(text)
    ? text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g, (token) =>
        /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token)) ? `"${token}"` : token,
      )
    : text;
  return JSON.parse(exact);
}
