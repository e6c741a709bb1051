// A small API client that seeds a cluster and checks what the console did to it.

import { randomUUID } from 'node:crypto';
import { setTimeout } from 'node:timers/promises';
import { DEADLINE } from './wait.js';

/** Builds a path with every substitution percent-encoded: path`/v1/locks/${name}/acquire?owner=${owner}`. */
export function path(parts, ...values) {
  return String.raw({ raw: parts }, ...values.map(encodeURIComponent));
}

export class Api {
  #urls;
  #token;
  #sessions = [];

  constructor(urls, token) {
    this.#urls = urls;
    this.#token = token;
  }

  // Each of these returns the body, parsed if it is JSON, and throws unless the status is 2xx.
  get = (target, headers) => this.#expectSuccess('GET', target, undefined, headers);
  put = (target, body, headers) => this.#expectSuccess('PUT', target, body, headers);
  post = (target, body, headers) => this.#expectSuccess('POST', target, body, headers);
  delete = (target, headers) => this.#expectSuccess('DELETE', target, undefined, headers);

  /** Opens a session that needs no renewal during a test, and returns its ID. */
  async session(name) {
    const { id } = await this.post(path`/v1/sessions?ttl=1h&name=${name}`);
    this.#sessions.push(id);
    return id;
  }

  /** Ends the sessions that `session` opened, which releases what they hold. */
  async endSessions() {
    await Promise.all(this.#sessions.splice(0).map((id) => this.request('DELETE', `/v1/sessions/${id}`)));
  }

  /**
   * Sends a request and returns `{status, headers, text, body}`. A string or buffer is sent as it is, and any other
   * body as JSON. While a node is down or there is no leader, it tries the next node with the same idempotency key.
   */
  async request(method, target, body, headers = {}) {
    const isJson = body !== undefined && typeof body !== 'string' && !(body instanceof Uint8Array);
    const options = {
      method,
      body: isJson ? JSON.stringify(body) : body,
      headers: {
        ...(this.#token && { authorization: `Bearer ${this.#token}` }),
        ...(method !== 'GET' && target !== '/v1/auth/login' && { 'idempotency-key': randomUUID() }),
        ...(isJson && { 'content-type': 'application/json' }),
        ...Object.fromEntries(new Headers(headers)),
      },
    };
    const end = performance.now() + DEADLINE;
    for (let attempt = 0; ; attempt++) {
      try {
        return await send(this.#urls[attempt % this.#urls.length] + target, options);
      } catch (cause) {
        if (performance.now() > end) throw new Error(`${method} ${target} failed: ${cause.message}`, { cause });
        await setTimeout(50);
      }
    }
  }

  async #expectSuccess(method, target, body, headers) {
    const response = await this.request(method, target, body, headers);
    if (response.status >= 300) {
      throw new Error(`${method} ${target.slice(0, 200)} returned ${response.status}: ${response.text.slice(0, 1000)}`);
    }
    return response.body;
  }
}

async function send(url, options) {
  const response = await fetch(url, { ...options, signal: AbortSignal.timeout(DEADLINE) });
  const { status, headers } = response;
  const text = await response.text();
  const body = text && /^application\/(problem\+)?json/.test(headers.get('content-type')) ? JSON.parse(text) : text;
  if (status === 504 || (status === 503 && body.retry !== 'never')) throw new Error(text);
  return { status, headers, text, body };
}
