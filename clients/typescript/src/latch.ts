/** Latches: one-time countdowns. */

import { checkOptions, text } from './arguments.js';
import { jsonBody } from './body.js';
import { waitEnd, waitStep } from './claim/request.js';
import type { WaitOptions } from './claim/request.js';
import { now } from './clock.js';
import { CALL } from './core.js';
import type { Core, ReadOptions, WriteOptions } from './core.js';
import { NotAcquiredError, isProblem } from './errors.js';
import type * as api from './generated/types.js';
import { revisionOf } from './transport/call.js';
import type { Call } from './transport/call.js';
import { segment, withQuery } from './transport/url.js';
import { watch } from './watch.js';
import type { Watch, WatchOptions } from './watch.js';

/** Waits in steps until a latch or gate is open, even if it does not exist yet. */
export async function waitUntilOpen<T>(
  core: Core,
  family: 'latches' | 'barriers',
  name: string,
  options: WaitOptions,
): Promise<T> {
  checkOptions(options, [...CALL, 'wait']);
  const end = waitEnd(options);

  // A gate can open and close again between two steps.
  let after: number | undefined;
  const { affinity } = core.transport;
  for (let { switched } = affinity; ;) {
    if (switched.aborted) [after, switched] = [undefined, affinity.switched];
    const query = { keep: true, after: family === 'barriers' ? after : undefined };
    const target = withQuery(`/v1/${family}/${segment(name)}/await`, query);
    const call: Call = { method: 'POST', target, kind: 'read', wait: waitStep(end) };

    try {
      const reply = await core.send<T>(call, options, [switched]);
      if (reply.status !== 202) return reply.data;
      after ??= revisionOf(reply);
    } catch (error) {
      if (switched.aborted) continue;
      if (!isProblem(error, 'latch_not_found', 'barrier_not_found') || now() >= end) throw error;
      after ??= error.problem['revision'] as number | undefined;
    }
    if (now() >= end) throw new NotAcquiredError(`${family}/${name} did not open within wait`, {});
  }
}

export class Latch {
  readonly name: string;
  readonly #core: Core;
  readonly #path: string;

  /** @internal */
  constructor(core: Core, name: string) {
    this.name = name;
    this.#core = core;
    this.#path = `/v1/latches/${segment(name)}`;
  }

  /** Creates the latch with a `count` or `members`. It does nothing if the latch exists with the same settings. */
  async create(settings: api.LatchConfig, options: WriteOptions = {}): Promise<api.Latch> {
    return this.#core.write({ method: 'PUT', target: this.#path, ...jsonBody(settings) }, options);
  }

  /** Counts down. Each `id` counts only once. */
  async countDown(id: string, options: WriteOptions = {}): Promise<api.CountedDown> {
    const target = withQuery(`${this.#path}/count_down`, { id: text(id, 'id') });
    return this.#core.write({ method: 'POST', target }, options);
  }

  /**
   * Waits until the count is zero. After `wait`, it rejects with a `NotAcquiredError`, or with `latch_not_found` if
   * the latch still does not exist.
   */
  waitOpen(options: WaitOptions = {}): Promise<api.Latch> {
    return waitUntilOpen(this.#core, 'latches', this.name, options);
  }

  show(options: ReadOptions = {}): Promise<api.Latch> {
    return this.#core.read(this.#path, options);
  }

  delete(options: WriteOptions = {}): Promise<api.Deleted> {
    return this.#core.write({ method: 'DELETE', target: this.#path }, options);
  }

  watch(options: WatchOptions = {}): Watch<api.Latch> {
    return watch(this.#core, this.#path, options);
  }
}
