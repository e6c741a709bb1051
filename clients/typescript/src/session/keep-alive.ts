/**
 * Repeats the renewals of sessions, deliveries and registrations. It knows nothing about what it renews, and
 * exchanges only plain data with its users, so that it can also run in a worker thread.
 */

import { Alarm, now } from '../clock.js';
import { Backoff } from '../transport/backoff.js';
import type { Call, Failure, Reply } from '../transport/call.js';
import { sendHedged } from '../transport/hedge.js';
import type { Hedged } from '../transport/hedge.js';
import type { Transport } from '../transport/transport.js';

export interface RenewalResult {
  readonly call: Call;
  readonly outcome: Reply | Failure;
  /** When the outcome arrived. That can be long before the listener runs. */
  readonly received: number;
}

export type RenewalListener = (result: RenewalResult) => void;

/** A call that is sent every third of a TTL. After a final rejection, it pauses until the next `update`. */
export interface Renewal {
  /** Replaces the call. With `delay`, the next renewal is sent at most that many milliseconds from now. */
  update(call: Call, delay?: number): void;
  stop(): void;
}

export interface KeepAlive {
  /** Whether a blocked event loop stops the renewals. */
  readonly isOnEventLoop: boolean;
  start(call: Call, ttl: number, delay: number, listener: RenewalListener): Renewal;
  /** Delivers the results that are waiting for the event loop. Call it before deciding that time has run out. */
  flush(): void;
  close(): Promise<void>;
}

class RenewalLoop implements Renewal {
  readonly #transport: Transport;
  readonly #ttl: number;
  readonly #listener: RenewalListener;
  readonly #backoff = new Backoff();
  readonly #alarm = new Alarm(() => void this.#renew());
  #call: Call;
  #due: number;
  /** An estimate, which only decides how a renewal waits for its turn. */
  #expiry: number;
  /** The end of a `Retry-After` period. */
  #notBefore = 0;
  #inFlight: Hedged | undefined;
  #hasFailed = false;
  #isStopped = false;

  constructor(transport: Transport, call: Call, ttl: number, delay: number, listener: RenewalListener) {
    this.#transport = transport;
    this.#call = call;
    this.#ttl = ttl;
    this.#listener = listener;
    this.#due = now() + delay;
    this.#expiry = this.#due + (ttl * 2) / 3;
    this.#alarm.set(this.#due);
  }

  update(call: Call, delay = this.#ttl / 3): void {
    this.#call = call;
    this.#schedule(now() + delay);
  }

  stop(): void {
    this.#isStopped = true;
    this.#alarm.clear();
    this.#inFlight?.cancel();
  }

  #schedule(at: number): void {
    this.#due = Math.min(this.#due, at);
    if (this.#isStopped || this.#inFlight || this.#due === Infinity) return;
    this.#alarm.set(Math.max(this.#due, this.#notBefore));
  }

  async #renew(): Promise<void> {
    const call = this.#call;
    const third = this.#ttl / 3;
    this.#due = Infinity;

    const renewal: Call = { ...call, kind: 'renewal', background: true };
    // What has already expired must not delay what can still be saved.
    const deadline = this.#expiry > now() ? this.#expiry : now() + this.#ttl;
    this.#inFlight = sendHedged(this.#transport, renewal, { ttl: this.#ttl, deadline, isRetry: this.#hasFailed });
    const outcome = await this.#inFlight.outcome;
    if (!outcome || this.#isStopped) return;

    const received = now();
    this.#listener({ call, outcome, received });
    this.#inFlight = undefined;
    this.#hasFailed = !outcome.ok;

    if (outcome.ok) {
      this.#backoff.reset();
      this.#expiry = outcome.sent + this.#ttl;
      this.#schedule(outcome.sent + third);
    } else if (isRejection(outcome)) {
      this.#schedule(Infinity);
    } else {
      this.#notBefore = received + (outcome.retryAfter ?? 0);
      this.#schedule(received + Math.min(this.#backoff.next(), third / 2));
    }
  }
}

/** Returns whether what was renewed is gone. After a 401 or 403 it is not, and the credentials may be replaced. */
export function isRejection({ problem, action }: Failure): boolean {
  return action === 'stop' && problem !== undefined && [404, 409, 410].includes(problem.status);
}

/** Renews on the current thread. */
export class LocalKeepAlive implements KeepAlive {
  readonly isOnEventLoop = true;
  readonly #transport: Transport;

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  start(call: Call, ttl: number, delay: number, listener: RenewalListener): Renewal {
    return new RenewalLoop(this.#transport, call, ttl, delay, listener);
  }

  flush(): void {
    // Results are delivered as they arrive.
  }

  close(): Promise<void> {
    return Promise.resolve();
  }
}
