/** Cyclic barriers, double barriers and gates. */

import { checkOptions, flag, text } from './arguments.js';
import { jsonBody } from './body.js';
import { CLAIM, ClaimRequest, waitEnd, waitStep } from './claim/request.js';
import type { ClaimOptions, WaitOptions } from './claim/request.js';
import { now } from './clock.js';
import { CALL } from './core.js';
import type { Core, ReadOptions, WriteOptions } from './core.js';
import { NotAcquiredError, isProblem } from './errors.js';
import type * as api from './generated/types.js';
import { waitUntilOpen } from './latch.js';
import { revisionOf } from './transport/call.js';
import type { Call } from './transport/call.js';
import { segment, withQuery } from './transport/url.js';
import { watch } from './watch.js';
import type { Watch, WatchOptions } from './watch.js';

export interface LeaveOptions extends WaitOptions {
  /**
   * With `false`, the leave succeeds even if another party has failed or died. Default: true.
   */
  strict?: boolean | undefined;
}

/**
 * A party that has passed a barrier. In a double barrier, it stays inside until it leaves. If it is disposed of before
 * `leave`, as after an exception, it counts as failed.
 */
export class Arrival implements AsyncDisposable {
  readonly generation: number;
  /** The party's place in the order of arrival, from 0. */
  readonly index: number | undefined;
  readonly #core: Core;
  readonly #path: string;
  readonly #leavePath: string;
  readonly #request: ClaimRequest | undefined;
  #hasLeft = false;
  #haveAllLeft = false;

  /** @internal */
  constructor(core: Core, path: string, id: string, entered: api.EnteredOrEntering, request?: ClaimRequest) {
    this.generation = entered.generation ?? 0;
    this.index = entered.index;
    this.#core = core;
    this.#path = path;
    this.#leavePath = withQuery(`${path}/leave`, { id, generation: this.generation });
    this.#request = request;
  }

  /** Throws a `SessionLostError` if a party that is inside a double barrier has been removed with its session. */
  check(): void {
    if (!this.#hasLeft) this.#request?.lease.check();
  }

  /**
   * Leaves a double barrier, and waits up to `wait` for the others. Returns how many parties are still inside.
   * Once none is, it fails with `barrier_broken` if one has failed or died. The party has left in either case.
   * A second call waits again. For a cyclic barrier, it does nothing and returns 0.
   */
  async leave(options: LeaveOptions = {}): Promise<number> {
    checkOptions(options, [...CALL, 'wait', 'strict']);
    const strict = flag(options.strict, 'strict');
    const end = waitEnd(options);
    const request = this.#request;
    if (!request || this.#haveAllLeft) return 0;

    const { generation } = this;
    const call: Call = { method: 'POST', target: withQuery(this.#leavePath, { strict }) };
    if (this.#hasLeft) return this.#waitAgain(call, end, options);

    this.#hasLeft = true;
    let reply;
    try {
      reply = await request.send<api.Leaving>(call, options);
    } catch (error) {
      await request.withdraw(error, { generation });
      throw error;
    }

    try {
      // The barrier remembers a party that has left only while its session lives.
      while (reply.status === 202 && now() < end) {
        reply = await request.send<api.Leaving>({ ...call, wait: waitStep(end) }, options);
      }
      this.#haveAllLeft = reply.data.inside === 0;
      return reply.data.inside;
    } finally {
      await request.finish();
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#hasLeft) return;
    try {
      this.check();
    } finally {
      this.#hasLeft = true;
      await this.#request?.withdraw(undefined, { generation: this.generation, failed: true });
    }
  }

  /** The party's session may be closed by now, so this reads the barrier until the generation has ended. */
  async #waitAgain(leave: Call, end: number, options: WaitOptions): Promise<number> {
    for (let after: number | undefined, inside = 0; ;) {
      const call: Call = {
        method: 'GET',
        target: withQuery(this.#path, { after }),
        wait: after && Math.max(waitStep(end), 1),
      };
      const reply = await this.#core.send<api.Barrier | undefined>(call, options);
      if (reply.data && reply.data.generation !== this.generation) break;
      inside = reply.data?.inside ?? inside;
      after = revisionOf(reply);
      if (now() >= end) return inside;
    }
    await this.#core.send(leave, options);
    this.#haveAllLeft = true;
    return 0;
  }
}

export class Barrier {
  readonly name: string;
  readonly #core: Core;
  readonly #path: string;

  /** @internal */
  constructor(core: Core, name: string) {
    this.name = name;
    this.#core = core;
    this.#path = `/v1/barriers/${segment(name)}`;
  }

  /** Creates the barrier. It does nothing if the barrier exists with the same settings. */
  async create(settings: api.NewBarrier, options: WriteOptions = {}): Promise<api.Barrier> {
    return this.#core.write({ method: 'PUT', target: this.#path, ...jsonBody(settings) }, options);
  }

  /**
   * Enters as the party `id`, and waits for all others. After `wait` it rejects with a `NotAcquiredError`. If a
   * party of a cyclic barrier gives up or dies, the others fail with `barrier_broken`.
   */
  async enter(id: string, options: ClaimOptions = {}): Promise<Arrival> {
    checkOptions(options, CLAIM);
    return this.#core.track(this.#enter(text(id, 'id'), options));
  }

  /** Opens a gate, and creates it if necessary. */
  open(options: WriteOptions = {}): Promise<api.Gate> {
    return this.#core.write({ method: 'POST', target: `${this.#path}/open` }, options);
  }

  /** Closes a gate, and creates it if necessary. */
  close(options: WriteOptions = {}): Promise<api.Gate> {
    return this.#core.write({ method: 'POST', target: `${this.#path}/close` }, options);
  }

  /** Waits until a gate is open or has been since the call, or rejects with a `NotAcquiredError` after `wait`. */
  waitOpen(options: WaitOptions = {}): Promise<api.Gate> {
    return waitUntilOpen(this.#core, 'barriers', this.name, options);
  }

  /** Returns the present and missing parties. */
  show(options: ReadOptions = {}): Promise<api.Barrier> {
    return this.#core.read(this.#path, options);
  }

  /** Deletes the barrier, which breaks it for the parties that wait. */
  delete(options: WriteOptions = {}): Promise<api.Deleted> {
    return this.#core.write({ method: 'DELETE', target: this.#path }, options);
  }

  watch(options: WatchOptions = {}): Watch<api.Barrier> {
    return watch(this.#core, this.#path, options);
  }

  async #enter(id: string, options: ClaimOptions): Promise<Arrival> {
    const end = waitEnd(options);
    const keep = end > now() || undefined;
    // A release only withdraws or cleans up, so other parties must not make it fail.
    const leavePath = withQuery(`${this.#path}/leave`, { id, strict: false });

    // Only a double barrier needs the party's session after the wait.
    const { kind } = await this.#core.fetch<api.Barrier>({ method: 'GET', target: this.#path }, options);
    const request = await ClaimRequest.open(this.#core, [leavePath], options);

    const timedOut = (position?: number, cause?: Error): NotAcquiredError =>
      new NotAcquiredError(
        `barriers/${this.name} is still missing parties after wait`,
        { position },
        cause && { cause },
      );

    let generation: number | undefined;
    try {
      for (;;) {
        const target = withQuery(`${this.#path}/enter`, { id, keep, generation });
        const call: Call = { method: 'POST', target, wait: waitStep(end) };
        const { status, data } = await request.send<api.EnteredOrEntering>(call, options);
        generation = data.generation;
        if (status !== 202) {
          if (kind === 'double') request.lease.check();
          else await request.finish();
          return new Arrival(this.#core, this.#path, id, data, kind === 'double' ? request : undefined);
        }
        if (now() >= end) throw timedOut(data.position);
      }
    } catch (error) {
      // The last party can arrive while this one gives up, and then this one is inside.
      await (isProblem(error, 'barrier_broken')
        ? request.finish()
        : request.withdraw(error, { generation, failed: true }));
      throw isProblem(error, 'barrier_waiting') ? timedOut(undefined, error) : error;
    }
  }
}
