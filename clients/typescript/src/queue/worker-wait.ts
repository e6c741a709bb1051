/**
 * Prepares the receives of a worker. Unless the caller passes a session, they name one of the worker's own: it keeps the
 * position in the wait queue, and closing it withdraws a receive even if a proxy keeps the request open.
 */

import { now } from '../clock.js';
import { isProblem } from '../errors.js';
import { Lease } from '../session/lease.js';
import type { Delivery, Message } from './delivery.js';
import { RECEIVE_STEP } from './inbox.js';
import type { Inbox, InboxOptions, Receive } from './inbox.js';

const MIN_TTL = 15_000;
const MAX_TTL = 24 * 3_600_000;
/** This stays clear of the 1,000 items that can be attached to a session. */
const MAX_SESSION_CONCURRENCY = 900;
/** How long a worker assumes that the server is too old to keep its position. */
const KEEP_RETRY_INTERVAL = 600_000;

type Options = InboxOptions & { readonly concurrency?: number | undefined };

export class WorkerWait<M extends Message> {
  readonly #inbox: Inbox<M>;
  readonly #options: Options;
  readonly #withdrawer = new AbortController();
  #lease: Lease | undefined;
  #nextSession = 0;
  #nextKeep = 0;
  #hasSentKeep = false;

  constructor(inbox: Inbox<M>, options: Options) {
    this.#inbox = inbox;
    this.#options = options;
  }

  async prepare(max: number): Promise<Receive> {
    const lease = await this.#ownSession();
    const hasSession = (lease ?? this.#options.session) !== undefined;
    const keep = hasSession && 'queue' in this.#inbox.origin && now() >= this.#nextKeep;
    this.#hasSentKeep = keep;
    const own = lease && { lease, withdrawn: this.#withdrawer.signal };
    return this.#inbox.prepare(RECEIVE_STEP, { ...this.#options, max }, { own, keep });
  }

  /** Sends a finished receive again as a new request, also after the worker's signal has been aborted. */
  repeat(receive: Receive): Promise<Delivery<M>[]> {
    const options = { ...this.#options, signal: undefined };
    const call = this.#inbox.core.prepare({ method: 'POST', target: receive.call.target, wait: RECEIVE_STEP }, options);
    return this.#inbox.send({ ...receive, call }, options);
  }

  /** Returns whether `error` may be an older server's rejection of `keep`, which the next receives then omit. */
  dropsKeep(error: unknown): boolean {
    if (!this.#hasSentKeep || !isProblem(error, 'unknown_parameter')) return false;
    this.#hasSentKeep = false;
    this.#nextKeep = now() + KEEP_RETRY_INTERVAL;
    return true;
  }

  /** Ends the open receive of the worker's own session. */
  stopListening(): void {
    this.#withdrawer.abort();
  }

  /** Closes the worker's own session, which requeues what its last receive got without counting a failure. */
  async close(): Promise<void> {
    this.stopListening();
    await this.#lease?.close();
  }

  async #ownSession(): Promise<Lease | undefined> {
    const { session, concurrency = 1 } = this.#options;
    if (session !== undefined || concurrency > MAX_SESSION_CONCURRENCY) return undefined;
    if (this.#lease?.remaining() === 0) {
      // The cluster may still have the session, and its position in the wait queue.
      void this.#lease.close();
      this.#lease = undefined;
    }
    if (this.#lease || now() < this.#nextSession) return this.#lease;
    const { core } = this.#inbox;
    // With a renewal every third of this TTL, the session outlasts any outage that a delivery would.
    const ttl = Math.min(Math.max((await this.#inbox.visibility(this.#options)) * 1.5, MIN_TTL), MAX_TTL);
    try {
      // The session is renewed while a closing client waits for the handlers.
      this.#lease = await Lease.open(core, { ttl }, this.#options, core.transport.closed);
    } catch (error) {
      if (!isProblem(error, 'quota_exceeded', 'disk_full', 'limit_reached')) throw error;
      // A full cluster needs its workers most.
      this.#nextSession = now() + RECEIVE_STEP;
    }
    return this.#lease;
  }
}
