/**
 * One claim from before its first request until its release. Every request carries the claim's name, so the
 * release is correct at any time: after the grant, during the wait, or before the first request has arrived.
 */

import { abortable, isAborted, unwrapSessionLoss } from '../abort.js';
import { now, settlesWithin, sleep } from '../clock.js';
import { CLEANUP_GRACE } from '../core.js';
import type { CallOptions, Core } from '../core.js';
import { milliseconds } from '../duration.js';
import type { Duration } from '../duration.js';
import { InvalidError, ProblemError, SessionLostError, UnreachableError, isProblem } from '../errors.js';
import type { Loss } from '../errors.js';
import { warn } from '../log.js';
import { EXPIRED, Lease, SESSION_GONE } from '../session/lease.js';
import { defaultSessionName } from '../session/name.js';
import { leaseOf } from '../session/session.js';
import type { Session } from '../session/session.js';
import { Backoff } from '../transport/backoff.js';
import type { Call, Reply } from '../transport/call.js';
import { uuid } from '../transport/idempotency.js';
import { withQuery } from '../transport/url.js';
import type { Query } from '../transport/url.js';

export interface WaitOptions extends CallOptions {
  /** How long to wait. The default is not to wait, and `Infinity` waits until `signal` aborts. */
  wait?: Duration | undefined;
}

export interface ClaimOptions extends WaitOptions {
  /** The TTL of the session that is opened for this claim. Default: 15 s. */
  ttl?: Duration | undefined;
  /** Uses this session instead. Claims of one session share a hold, so they do not exclude each other. */
  session?: Session | undefined;
}

export const CLAIM = ['signal', 'timeout', 'traceparent', 'wait', 'ttl', 'session'] as const;
export const DEFAULT_TTL = '15s';
/** The longest `wait` of one request. It stays below the idle timeouts of proxies. */
export const WAIT_STEP = 10_000;

/** Returns when a wait that starts now ends. */
export function waitEnd(options: WaitOptions): number {
  return now() + milliseconds(options.wait ?? 0, 'wait');
}

export function waitStep(end: number, step = WAIT_STEP): number {
  return Math.min(Math.max(end - now(), 0), step);
}

export class ClaimRequest {
  readonly lease: Lease;
  readonly #core: Core;
  readonly #ownsSession: boolean;
  readonly #releasePaths: readonly string[];
  readonly #name = uuid();
  #isAccepted = false;

  /** Waits for earlier releases at `releasePaths`, and opens the claim's session unless it is given one. */
  static async open(core: Core, releasePaths: readonly string[], options: ClaimOptions): Promise<ClaimRequest> {
    if (options.session !== undefined && options.ttl !== undefined) {
      throw new InvalidError('set either ttl or session: a claim lives as long as its session');
    }
    const given = options.session === undefined ? undefined : leaseOf(options.session);

    for (const path of releasePaths) {
      const release = core.releases.get(path);
      if (!release) continue;
      const limit = core.timeoutOf(options);
      const ended = abortable(release, [core.closing, options.signal]);
      if (!(await settlesWithin(ended, limit))) {
        throw new UnreachableError(`an earlier release has not reached the cluster yet: ${path}`);
      }
      await ended;
    }

    const lease =
      given ?? (await Lease.open(core, { ttl: options.ttl ?? DEFAULT_TTL, name: defaultSessionName() }, options));
    return new ClaimRequest(core, lease, !given, releasePaths);
  }

  private constructor(core: Core, lease: Lease, ownsSession: boolean, releasePaths: readonly string[]) {
    this.#core = core;
    this.lease = lease;
    this.#ownsSession = ownsSession;
    this.#releasePaths = releasePaths;
  }

  /** Sends a request for the claim. It ends with a `SessionLostError` as soon as the session is lost. */
  async send<T>(call: Call, options: CallOptions): Promise<Reply<T>> {
    const target = withQuery(call.target, { session: this.lease.id });
    const headers = { ...call.headers, 'coracle-claim': this.#name };
    try {
      this.lease.remaining();
      const reply = await this.#core.send<T>({ ...call, target, headers }, options, [this.lease.signal]);
      this.#isAccepted = true;
      return reply;
    } catch (error) {
      if (!isProblem(error, ...SESSION_GONE)) throw unwrapSessionLoss(error);
      this.lease.end(EXPIRED);
      throw new SessionLostError(this.lease.id, EXPIRED);
    }
  }

  /** Cleans up after a wait that has failed with `error`. */
  async withdraw(error: unknown, query: Query = {}): Promise<void> {
    const leftNothing = !this.#isAccepted && error instanceof ProblemError && error.effect === 'none';
    await settlesWithin(leftNothing ? this.finish() : this.release(query), CLEANUP_GRACE);
  }

  /** Closes the claim's own session, once nothing is left to release. */
  async finish(): Promise<void> {
    if (!this.#ownsSession) return;
    await settlesWithin(this.lease.close(), CLEANUP_GRACE);
  }

  /** Lets the claim's own session expire. Closing it could free other locks of the claim that are still in use. */
  stopRenewing(loss: Loss): void {
    if (this.#ownsSession) this.lease.end(loss);
  }

  /** Ends the claim. No signal of the user stops this. Rejects with the first error response. */
  release(query: Query): Promise<void> {
    const { releases } = this.#core;
    const released = this.#core.track(this.#release(query));
    for (const path of this.#releasePaths) {
      const pending = Promise.allSettled([releases.get(path), released]).then(() => {
        if (releases.get(path) === pending) releases.delete(path);
      });
      releases.set(path, pending);
    }
    return released;
  }

  async #release(query: Query): Promise<void> {
    const { lease } = this;
    if (lease.loss) {
      // The cluster may keep the session a little longer than this client can count on.
      if (lease.loss.reason === 'closed' || this.#ownsSession) await settlesWithin(lease.close(), CLEANUP_GRACE);
      return;
    }

    const headers = { 'coracle-claim': this.#name };
    const send = async (path: string): Promise<unknown> => {
      const target = withQuery(path, { ...query, session: lease.id });
      return this.#sendRelease(this.#core.prepare({ method: 'POST', target, headers, background: true }, {}));
    };

    const results = await Promise.allSettled(this.#releasePaths.map(send));
    await this.finish();
    for (const result of results) if (result.status === 'rejected') throw unwrapSessionLoss(result.reason);
  }

  /** A shared session would keep the claim alive, so its release is retried for as long as the session lives. */
  async #sendRelease(call: Call): Promise<unknown> {
    const { transport } = this.#core;
    const signals = [transport.closed, this.lease.signal];
    for (const backoff = new Backoff(); ;) {
      try {
        return await transport.send(call, signals);
      } catch (error) {
        // After a 401, the session lives on only if the credentials are replaced, and the release then succeeds too.
        const isDecided =
          isProblem(error) && error.status < 500 && error.status !== 401 && error.retry !== 'same_request';
        if (isDecided && error.status === 403 && !this.#ownsSession) {
          warn(`a release was refused, so the claim lasts until session ${this.lease.id} ends: ${error.message}`);
        }
        if (this.#ownsSession || isDecided || isAborted(signals)) throw error;
      }
      await sleep(backoff.next(), signals, true);
    }
  }
}
