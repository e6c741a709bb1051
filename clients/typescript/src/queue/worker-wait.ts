/**
 * Prepares the receives of a worker. Unless the caller passes a session, they name one of the worker's own: it keeps the
 * position in the wait queue, and closing it withdraws a receive even if a proxy keeps the request open. It is short,
 * so deliveries are detached from it unless the server requires otherwise.
 */

import { now, settlesWithin } from '../clock.js';
import { CoracleError, SessionLostError, isProblem, isTemporary } from '../errors.js';
import { Lease, SESSION_GONE } from '../session/lease.js';
import { defaultSessionName } from '../session/name.js';
import type { Acks } from './acks.js';
import type { Delivery, Message } from './delivery.js';
import { RECEIVE_STEP } from './inbox.js';
import type { Inbox, InboxOptions, OwnSession, Receive } from './inbox.js';
import { MAX_BATCH } from './renewals.js';

const TTL = 15_000;
/** How long a worker sends acknowledgements alone after a receive with them was rejected. */
const SEPARATE_ACKS_PERIOD = 600_000;
/** How long a shutdown waits for the cluster to close the worker's session, which then continues in the background. */
const WITHDRAWAL_TIMEOUT = 2000;

export class WorkerWait<M extends Message> {
  readonly #inbox: Inbox<M>;
  readonly #options: InboxOptions;
  readonly #withdrawer = new AbortController();
  #lease: Lease | undefined;
  #nextSession = 0;
  #separateAcksUntil = 0;
  #isSessionRequired = false;

  constructor(inbox: Inbox<M>, options: InboxOptions) {
    this.#inbox = inbox;
    this.#options = options;
  }

  async prepare(max: number): Promise<Receive> {
    const lease = await this.#ownSession();
    const hasSession = (lease ?? this.#options.session) !== undefined;
    const keep = hasSession && 'queue' in this.#inbox.origin;
    const detach = lease !== undefined;

    return this.#inbox.prepare(RECEIVE_STEP, { ...this.#options, max }, { own: this.#own(lease), keep, detach });
  }

  /** Whether a receive can carry acknowledgements, and needs no other request first. */
  get canExchange(): boolean {
    if (now() < this.#separateAcksUntil) return false;
    if (this.#options.visibility === undefined && !this.#inbox.hasCurrentSettings) return false;
    if (this.#lease) return this.#lease.remaining() > 0;
    return this.#options.session !== undefined || (!this.#isSessionRequired && now() < this.#nextSession);
  }

  /**
   * Sends the held acknowledgements in a receive without a wait, for their handlers and `free` more. If that fails,
   * they are sent alone and there are no deliveries. The next receive then finds a cause that lasts.
   */
  async exchange(acks: Acks, free: number): Promise<Delivery<M>[]> {
    const carried = acks.take();
    const max = Math.min(free + carried.size, MAX_BATCH);
    const terms = { own: this.#own(this.#lease), detach: this.#lease !== undefined, acks: [...carried.keys()] };
    let receive: Receive | undefined;

    try {
      receive = await this.#inbox.prepare(0, { ...this.#options, max }, terms);
      return await this.#inbox.send({ ...receive, onAcks: acks.report.bind(acks, carried) }, this.#options);
    } catch (error) {
      if (!(error instanceof CoracleError)) throw error;
      // A proxy may limit the length of the URL.
      const isPassing = error instanceof SessionLostError || isProblem(error, 'limit_reached', ...SESSION_GONE);
      if (!isPassing && !isTemporary(error)) this.#separateAcksUntil = now() + SEPARATE_ACKS_PERIOD;
      return [];
    } finally {
      acks.resend(carried, { mayHaveApplied: receive?.call.mayHaveApplied ?? false });
    }
  }

  #own(lease: Lease | undefined): OwnSession | undefined {
    const onAttached = (): void => {
      this.#isSessionRequired = true;
    };
    return lease && { lease, withdrawn: this.#withdrawer.signal, onAttached };
  }

  /** Sends a finished receive again as a new request, also after the worker's signal has been aborted. */
  repeat(receive: Receive): Promise<Delivery<M>[]> {
    const options = { ...this.#options, signal: undefined };
    const call = this.#inbox.core.prepare({ method: 'POST', target: receive.call.target, wait: RECEIVE_STEP }, options);
    return this.#inbox.send({ ...receive, call }, options);
  }

  /** Returns whether the server has asked for a session, which the next receives then have. */
  adaptsTo(error: unknown): boolean {
    if (this.#isSessionRequired || !isProblem(error, 'session_required')) return false;
    this.#isSessionRequired = true;
    return true;
  }

  /** Ends the open receive of the worker's own session. */
  stopListening(): void {
    this.#withdrawer.abort();
  }

  /** Closes the worker's own session. Its receive can then get nothing more, and requeues what is in transit. */
  async close(): Promise<void> {
    if (this.#lease) await settlesWithin(this.#lease.close(), WITHDRAWAL_TIMEOUT);
    this.stopListening();
  }

  async #ownSession(): Promise<Lease | undefined> {
    if (this.#options.session !== undefined) return undefined;
    if (!this.#isSessionRequired && now() < this.#nextSession) return undefined;

    if (this.#lease?.remaining() === 0) {
      // The cluster may still have the session, and its position in the wait queue.
      void this.#lease.close();
      this.#lease = undefined;
    }
    if (this.#lease) return this.#lease;

    const { core } = this.#inbox;
    const name = defaultSessionName();
    try {
      // The session is renewed while a closing client waits for the handlers.
      this.#lease = await Lease.open(core, { ttl: TTL, name }, this.#options, core.transport.closed);
    } catch (error) {
      if (this.#isSessionRequired || !isProblem(error, 'quota_exceeded', 'disk_full', 'limit_reached')) throw error;
      // A full cluster needs its workers most.
      this.#nextSession = now() + RECEIVE_STEP;
    }
    return this.#lease;
  }
}
