/** Rate limits: token buckets that all clients share. */

import { checkOptions, integer, text } from './arguments.js';
import { WRITE } from './core.js';
import type { Core, ReadOptions, WriteOptions } from './core.js';
import { formatDuration, milliseconds } from './duration.js';
import type { Duration } from './duration.js';
import type * as api from './generated/types.js';
import { segment, withQuery } from './transport/url.js';
import { watch } from './watch.js';
import type { Watch, WatchOptions } from './watch.js';

export interface RateOptions {
  /** The number of tokens in a full bucket. The default is the count of the rate. */
  burst?: number | undefined;
}

export interface TakeOptions extends WriteOptions {
  /** The number of tokens to take, at most the burst. The default is 1. */
  tokens?: number | undefined;
  /**
   * How long to wait for the tokens, at most 10 minutes. Callers are served in arrival order. If the tokens would not
   * arrive in that time, the take is denied at once. An aborted wait spends its tokens.
   */
  wait?: Duration | undefined;
}

export class RateLimit {
  readonly name: string;
  readonly #core: Core;
  readonly #path: string;
  readonly #take: string;

  /** @internal */
  constructor(core: Core, name: string, rate: string, options: RateOptions) {
    checkOptions(options, ['burst']);
    this.name = name;
    this.#core = core;
    this.#path = `/v1/rates/${segment(name)}`;
    this.#take = withQuery(`${this.#path}/take`, { rate: text(rate, 'the rate'), burst: options.burst });
  }

  /** Takes tokens. A denied take is not an error, so check the result's `allowed`. */
  async take(options: TakeOptions = {}): Promise<api.RateTaken> {
    checkOptions(options, [...WRITE, 'tokens', 'wait']);
    const target = withQuery(this.#take, { tokens: integer(options.tokens ?? 1, 'tokens', 1) });
    // The wait is not split into steps, because the server decides by its whole length. So it must be finite.
    const wait = milliseconds(formatDuration(options.wait ?? 0, 'wait'), 'wait');
    return this.#core.fetch({ method: 'POST', target, wait }, options);
  }

  /** Returns the bucket without taking a token. It fails with `rate_not_found` once the bucket has refilled. */
  show(options: ReadOptions = {}): Promise<api.RateLimit> {
    return this.#core.read(this.#path, options);
  }

  /** Refills the bucket. */
  reset(options: WriteOptions = {}): Promise<api.Deleted> {
    return this.#core.write({ method: 'DELETE', target: this.#path }, options);
  }

  watch(options: WatchOptions = {}): Watch<api.RateLimit> {
    return watch(this.#core, this.#path, options);
  }
}
