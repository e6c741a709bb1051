/**
 * One claim from before its first request until its release. Every request carries the claim's name, so the
 * release is correct at any time: after the grant, during the wait, or before the first request has arrived. A claim
 * that was granted together with a private session needs no name.
 */

import { abortable, isAborted, unwrapSessionLoss } from '../abort.js';
import { Alarm, now, settlesWithin, sleep } from '../clock.js';
import { CLEANUP_GRACE } from '../core.js';
import type { CallOptions, Core } from '../core.js';
import { formatDuration, milliseconds } from '../duration.js';
import type { Duration } from '../duration.js';
import { CoracleError, InvalidError, ProblemError, SessionLostError, UnreachableError, isProblem } from '../errors.js';
import type { Loss } from '../errors.js';
import { warn } from '../log.js';
import { EXPIRED, Lease, SESSION_GONE } from '../session/lease.js';
import type { PrivateGrant } from '../session/lease.js';
import { defaultSessionName } from '../session/name.js';
import { leaseOf } from '../session/session.js';
import type { Session } from '../session/session.js';
import { Backoff } from '../transport/backoff.js';
import type { Call, Reply } from '../transport/call.js';
import { uuid } from '../transport/idempotency.js';
import { segment, withQuery } from '../transport/url.js';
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

/** Returns the `owner` of a lock or permit. The default identifies this process, because a private session has no name. */
export function ownerOf(options: ClaimOptions & { owner?: string | undefined }): string | undefined {
  return options.owner ?? (options.session === undefined ? defaultSessionName() : undefined);
}

/** Waits for earlier releases at `paths`, behind which a new claim would have to queue. */
async function awaitReleases(core: Core, paths: readonly string[], options: CallOptions): Promise<void> {
  for (const path of paths) {
    const release = core.releases.get(path);
    if (!release) continue;
    const limit = core.timeoutOf(options);
    const ended = abortable(release, [core.closing, options.signal]);
    if (!(await settlesWithin(ended, limit))) {
      throw new UnreachableError(`an earlier release has not reached the cluster yet: ${path}`);
    }
    await ended;
  }
}

/** Makes new claims at `paths`, and closing the client, wait for `released`. */
function trackRelease(core: Core, paths: readonly string[], released: Promise<void>): Promise<void> {
  const { releases } = core;
  for (const path of paths) {
    const pending = Promise.allSettled([releases.get(path), released]).then(() => {
      if (releases.get(path) === pending) releases.delete(path);
    });
    releases.set(path, pending);
  }
  return core.track(released);
}

/** Releases what a failed try may have been granted. Only its response has the session, so it is repeated. */
async function undoTry(core: Core, call: Call, ttl: number): Promise<void> {
  const { transport } = core;
  // After the TTL, the session has expired anyway.
  const limit = Math.min(ttl, transport.timeout);
  const { data } = await transport.send<Required<PrivateGrant>>(
    { ...call, background: true },
    [transport.closed],
    limit,
  );
  await core.cleanUp({ method: 'DELETE', target: `/v1/sessions/${segment(data.session)}` });
}

export function waitStep(end: number, step = WAIT_STEP): number {
  return Math.min(Math.max(end - now(), 0), step);
}

export class ClaimRequest {
  readonly lease: Lease;
  readonly #core: Core;
  readonly #ownsSession: boolean;
  readonly #releasePaths: readonly string[];
  /** The headers that name the claim, if it has a name. */
  readonly #identity: Call['headers'];
  #isAccepted = false;

  /** Waits for earlier releases at `releasePaths`, and opens the claim's session unless it is given one. */
  static async open(core: Core, releasePaths: readonly string[], options: ClaimOptions): Promise<ClaimRequest> {
    if (options.session !== undefined && options.ttl !== undefined) {
      throw new InvalidError('set either ttl or session: a claim lives as long as its session');
    }
    const given = options.session === undefined ? undefined : leaseOf(options.session);
    await awaitReleases(core, releasePaths, options);

    const lease =
      given ?? (await Lease.open(core, { ttl: options.ttl ?? DEFAULT_TTL, name: defaultSessionName() }, options));
    return new ClaimRequest(core, lease, !given, releasePaths, uuid());
  }

  /** Claims a free object with a private session, which the server opens with the claim and ends with it. */
  static async try(
    core: Core,
    releasePaths: readonly string[],
    claim: Call,
    options: ClaimOptions,
  ): Promise<{ request: ClaimRequest; reply: Reply }> {
    const ttl = milliseconds(options.ttl ?? DEFAULT_TTL, 'ttl');
    const call = core.prepare(
      { ...claim, target: withQuery(claim.target, { ttl: formatDuration(ttl, 'ttl') }) },
      options,
    );
    const keepAlive = await core.keepAlive(options.signal);
    await awaitReleases(core, releasePaths, options);

    try {
      const reply = await core.transport.send<PrivateGrant | undefined>(
        call,
        [core.closing, options.signal],
        core.timeoutOf(options),
      );
      const request = new ClaimRequest(core, Lease.adopt(core, keepAlive, reply, ttl), true, releasePaths);
      request.#isAccepted = true;
      return { request, reply };
    } catch (error) {
      if (error instanceof CoracleError && error.effect === 'unknown') {
        await settlesWithin(trackRelease(core, releasePaths, undoTry(core, call, ttl)), CLEANUP_GRACE);
      }
      throw error;
    }
  }

  private constructor(core: Core, lease: Lease, ownsSession: boolean, releasePaths: readonly string[], name?: string) {
    this.#identity = name === undefined ? undefined : { 'coracle-claim': name };
    this.#core = core;
    this.lease = lease;
    this.#ownsSession = ownsSession;
    this.#releasePaths = releasePaths;
  }

  /** Sends a request for the claim. It ends with a `SessionLostError` as soon as the session is lost. */
  async send<T>(call: Call, options: CallOptions): Promise<Reply<T>> {
    const target = withQuery(call.target, { session: this.lease.id });
    const headers = { ...call.headers, ...this.#identity };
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
    return trackRelease(this.#core, this.#releasePaths, this.#release(query));
  }

  async #release(query: Query): Promise<void> {
    const { lease } = this;
    if (lease.loss) {
      // The cluster may keep the session a little longer than this client can count on.
      if (lease.loss.reason === 'closed' || this.#ownsSession) await settlesWithin(lease.close(), CLEANUP_GRACE);
      return;
    }

    const calls = this.#releasePaths.map((path) => {
      const target = withQuery(path, { ...query, session: lease.id });
      return this.#core.prepare({ method: 'POST', target, headers: this.#identity, background: true }, {});
    });
    const validFor = lease.remaining();
    if (this.#ownsSession && lease.endWithRelease()) return this.#releaseWithSession(calls, validFor);

    const results = await Promise.allSettled(calls.map((call) => this.#sendRelease(call)));
    await this.finish();
    for (const result of results) if (result.status === 'rejected') throw unwrapSessionLoss(result.reason);
  }

  /** Releases all that a private session has, which ends the session too. So does the end of its validity. */
  async #releaseWithSession(calls: readonly Call[], validFor: number): Promise<void> {
    const { transport } = this.#core;
    const expired = new AbortController();
    const expiry = new Alarm(() => expired.abort());
    expiry.set(now() + validFor);
    try {
      await Promise.all(calls.map((call) => transport.send(call, [transport.closed, expired.signal])));
    } catch (error) {
      if (expired.signal.aborted) return;
      void this.#core.cleanUp({ method: 'DELETE', target: `/v1/sessions/${segment(this.lease.id)}` });
      throw error;
    } finally {
      expiry.clear();
    }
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
