/** Semaphores: a limited number of permits. */

import { checkOptions, integer } from './arguments.js';
import { jsonBody } from './body.js';
import { acquire, run } from './claim/acquire.js';
import type { Block, ClaimTarget } from './claim/acquire.js';
import { Held } from './claim/held.js';
import { CLAIM, ownerOf } from './claim/request.js';
import type { ClaimOptions } from './claim/request.js';
import { WRITE } from './core.js';
import type { Core, ReadOptions, WriteOptions } from './core.js';
import type * as api from './generated/types.js';
import { segment, withQuery } from './transport/url.js';
import { watch } from './watch.js';
import type { Watch, WatchOptions } from './watch.js';

export interface SemaphoreOptions extends ClaimOptions {
  /** How many permits to acquire at once. Default: 1. */
  permits?: number | undefined;
  /** The total number of permits. It creates the semaphore, and must be the same in all clients. */
  limit?: number | undefined;
  /** Identifies the holder to other clients and to operators. */
  owner?: string | undefined;
  /** A free-form description of this claim. */
  note?: string | undefined;
}

export class Semaphore {
  readonly name: string;
  readonly #core: Core;
  readonly #path: string;

  /** @internal */
  constructor(core: Core, name: string) {
    this.name = name;
    this.#core = core;
    this.#path = `/v1/semaphores/${segment(name)}`;
  }

  /** Runs `block` while holding permits. A loss is reported as for a lock. */
  run<T>(block: Block<Held, T>, options: SemaphoreOptions = {}): Promise<T> {
    return run(() => this.acquire(options), block, options);
  }

  /** Acquires permits, or rejects with a `NotAcquiredError`. Release them with `await using` or `release()`. */
  async acquire(options: SemaphoreOptions = {}): Promise<Held> {
    checkOptions(options, [...CLAIM, 'permits', 'limit', 'owner', 'note']);
    const { permits, limit, note } = options;
    const owner = ownerOf(options);
    const target: ClaimTarget<Held> = {
      family: 'semaphores',
      names: [this.name],
      call: { method: 'POST', target: withQuery(`${this.#path}/acquire`, { permits, limit, owner, note }) },
      create: (request, grant) => new Held(this.#core, request, grant, options.session),
    };
    return acquire(this.#core, target, options);
  }

  /** Sets the number of permits permanently. Permits that are held stay valid. */
  async setLimit(limit: number, options: WriteOptions = {}): Promise<api.Semaphore> {
    const body = jsonBody({ limit: integer(limit, 'limit') });
    return this.#core.write({ method: 'PUT', target: this.#path, ...body }, options);
  }

  show(options: ReadOptions = {}): Promise<api.Semaphore> {
    return this.#core.read(this.#path, options);
  }

  /** Ends every hold, and removes the limit once there are no waiters. */
  async delete(options: WriteOptions & { reason?: string | undefined } = {}): Promise<api.PermitsBroken> {
    checkOptions(options, [...WRITE, 'reason']);
    return this.#core.fetch({ method: 'DELETE', target: withQuery(this.#path, { reason: options.reason }) }, options);
  }

  watch(options: WatchOptions = {}): Watch<api.Semaphore> {
    return watch(this.#core, this.#path, options);
  }
}
