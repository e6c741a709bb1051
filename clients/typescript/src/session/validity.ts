/** Tracks how long something that is renewed remains certain to be held. A timer ends it, not a failed request. */

import { Alarm, now, stallSince } from '../clock.js';
import type { Loss } from '../errors.js';
import type { Failure } from '../transport/call.js';
import type { KeepAlive } from './keep-alive.js';

export class Validity {
  readonly #keepAlive: KeepAlive;
  readonly #ttl: number;
  readonly #onEnd: (loss: Loss) => void;
  readonly #alarm = new Alarm(() => this.remaining());
  #until: number;
  #failure: Failure | undefined;
  #hasEnded = false;

  constructor(keepAlive: KeepAlive, ttl: number, until: number, onEnd: (loss: Loss) => void) {
    this.#keepAlive = keepAlive;
    this.#ttl = ttl;
    this.#until = until;
    this.#onEnd = onEnd;
    this.#alarm.set(until);
  }

  /** Whether the latest renewal failed. */
  get isFailing(): boolean {
    return this.#failure !== undefined;
  }

  /** Returns the milliseconds left. If there are none, it reports the end now, without waiting for the timer. */
  remaining(): number {
    if (now() >= this.#until) this.#keepAlive.flush();
    const left = this.#until - now();
    if (left <= 0) this.#expire();
    return this.#hasEnded ? 0 : left;
  }

  /** Applies a successful renewal. One that was received too late changes nothing, because a loss is final. */
  extend(until: number, received: number): void {
    if (received >= this.#until) this.#expire();
    if (this.#hasEnded) return;
    this.#failure = undefined;
    this.#until = Math.max(this.#until, until);
    this.#alarm.set(this.#until);
  }

  noteFailure(failure: Failure): void {
    this.#failure = failure;
  }

  stop(): void {
    this.#hasEnded = true;
    this.#alarm.clear();
  }

  #expire(): void {
    if (this.#hasEnded) return;
    const loss = this.#explain();
    this.stop();
    this.#onEnd(loss);
  }

  #explain(): Loss {
    const status = this.#failure?.problem?.status;
    const last = this.#failure ? ` (${this.#failure.detail})` : '';
    if (status === 401 || status === 403) {
      return { reason: status === 401 ? 'unauthenticated' : 'forbidden', detail: `its renewal was rejected${last}` };
    }
    const stall = this.#keepAlive.isOnEventLoop ? stallSince(this.#until - this.#ttl) : 0;
    if (stall < this.#ttl / 3) return { reason: 'timeout', detail: `no renewal succeeded in time${last}` };
    return {
      reason: 'event_loop_blocked',
      detail:
        `it was not renewed, because the event loop was blocked or the process paused for ${Math.round(stall)} ms; ` +
        'use a longer TTL, or the client option keepAlive: "thread"',
    };
  }
}
