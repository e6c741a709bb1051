// Makes the requests of one load of a screen, and adds up what they cost the node.

import { account } from './account.js';
import { ApiError, readJson, send } from './http.js';

/** @typedef {import('./http.js').Params} Params */

const TIMEOUT_MS = 15_000;

export class Reader {
  /** The number of requests sent. */
  requests = 0;
  /** The number of objects that the node examined or returned. */
  objects = 0;
  /** The oldest revision that any response reflects. */
  revision = Infinity;
  /** Whether a response can become outdated without any change to the data. */
  dependsOnTime = false;

  /**
   * @param {AbortSignal} [signal]
   * @param {boolean} [stale] Whether to read the node's local copy, which works without a leader.
   */
  constructor(signal = new AbortController().signal, stale = false) {
    this.signal = signal;
    this.stale = stale;
  }

  /**
   * @template T
   * @param {string} path
   * @param {Params} [params]
   * @returns {Promise<T>}
   */
  async get(path, params) {
    this.requests += 1;
    const request = { path, params: { ...params, consistency: this.stale && 'stale' } };
    const response = await send(
      request,
      account.token,
      AbortSignal.any([this.signal, AbortSignal.timeout(TIMEOUT_MS)]),
    );
    const body = /** @type {T & { scanned?: number, items?: unknown[] }} */ (await readJson(response));
    this.revision = Math.min(this.revision, Number(response.headers.get('Coracle-Revision') ?? Infinity));
    this.objects += body.scanned ?? body.items?.length ?? 1;
    return body;
  }

  /**
   * Like {@link get}, but returns `null` if the object does not exist.
   * @template T
   * @param {string} path
   * @param {Params} [params]
   * @returns {Promise<T | null>}
   */
  async find(path, params) {
    try {
      return /** @type {T} */ (await this.get(path, params));
    } catch (error) {
      if (!(error instanceof ApiError) || (error.status !== 404 && error.code !== 'session_expired')) throw error;
      this.revision = Math.min(this.revision, error.problem.revision ?? 0);
      return null;
    }
  }

  /**
   * Like {@link find}, but also returns `null` if the user may not read the object. Use it for related objects.
   * @template T
   * @param {string} path
   * @param {Params} [params]
   * @returns {Promise<T | null>}
   */
  async findVisible(path, params) {
    try {
      return /** @type {T | null} */ (await this.find(path, params));
    } catch (error) {
      if (error instanceof ApiError && error.status === 403) return null;
      throw error;
    }
  }
}
