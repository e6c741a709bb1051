/** Sends calls to the cluster, with authentication, failover, retries and a deadline. */

import { platform } from '#platform';
import { abortError, abortable, isAborted } from '../abort.js';
import type { Signals } from '../abort.js';
import { inForeground, now, settlesWithin, sleep } from '../clock.js';
import type { Settings } from '../config.js';
import { ClosedError, CoracleError, TlsError, isPermanent, isUnauthenticated } from '../errors.js';
import type { Effect } from '../errors.js';
import { Affinity } from './affinity.js';
import { HURRIED_TIMEOUT, sendOnce } from './attempt.js';
import type { Attempt } from './attempt.js';
import { Backoff } from './backoff.js';
import { kindOf, toError } from './call.js';
import type { Call, Failure, Reply } from './call.js';
import { CredentialFiles } from './credential-files.js';
import type { Pipes } from './credential-files.js';
import { Credentials } from './credentials.js';
import { Endpoints } from './endpoints.js';
import type { Network } from './endpoints.js';
import { FirstContact } from './first-contact.js';
import { IdempotencyKeys } from './idempotency.js';
import { Rejections } from './rejections.js';
import { settlesEarlierAttempts } from './response.js';

/** The `Retry-After` of one node's proxy says nothing about the next node, so it delays a failover only this long. */
const MAX_FAILOVER_DELAY = 1000;

/** Replaces an attempt of a call, which `sendAlone` would make. `end` is the call's deadline. */
export type SharedAttempt = (
  call: Call,
  signals: Signals,
  end: number,
  sendAlone: () => Promise<Reply | Failure>,
) => Promise<Reply | Failure>;

export class Transport {
  readonly endpoints: Endpoints;
  readonly timeout: number;
  readonly attemptTimeout: number;
  readonly affinity: Affinity;
  readonly files: CredentialFiles;
  readonly rejections: Rejections;
  readonly #network: Network;
  /** The background attempts that the server answers at once, such as renewals and acknowledgements. */
  readonly #urgent = new Set<Promise<unknown>>();
  readonly #credentials: Credentials;
  readonly #keys = new IdempotencyKeys();
  /** It is aborted while anything stops. `#stopping` counts those things. */
  #hurried = new AbortController();
  #stopping = 0;
  readonly #closer = new AbortController();
  /** Aborts when the transport is closed. Every caller includes it, or a signal that aborts earlier. */
  readonly closed: AbortSignal = this.#closer.signal;

  constructor(settings: Settings, pipes?: Pipes) {
    const urls = settings.endpoints;
    this.affinity = new Affinity(urls.length);
    this.files = new CredentialFiles(pipes);
    this.rejections = new Rejections(settings);
    const connector = platform.createConnector(settings.tls, this.files);
    const { affinity, closed } = this;
    this.#network = { urls, connector, affinity, contact: new FirstContact(urls, closed), closed, lastResponse: 0 };
    this.endpoints = new Endpoints(this.#network);
    this.timeout = settings.timeout;
    this.attemptTimeout = settings.attemptTimeout;
    this.#credentials = new Credentials(settings.auth, this.files);
  }

  /** Sends a call until it has a final outcome, or `timeout` has passed on top of its `wait`. */
  async send<T>(call: Call, signals: Signals, timeout = this.timeout, shared?: SharedAttempt): Promise<Reply<T>> {
    const kind = kindOf(call);
    let mayRedate = kind === 'change' && call.key === undefined;
    if (mayRedate) call.key = this.#keys.next();
    const started = now();
    const waitEnd = started + (call.wait ?? 0);
    const end = waitEnd + timeout;
    const extension = (): number => Math.min(this.attemptTimeout, end - now());
    const backoff = new Backoff();
    let effect: Effect = 'none';
    let previous: Failure | undefined;
    let tlsFailures = 0;
    try {
      for (let next = call; ;) {
        let limit = 0;
        const attempt = (): Promise<Reply | Failure> => {
          limit = Math.max(Math.min(this.attemptTimeout, end - now()), 1);
          const route = this.endpoints.current;
          // If the cluster may only be slow, shortened attempts would all fail.
          const mayBeSlow = Math.max(now() - started, 2 * this.#network.lastResponse) >= HURRIED_TIMEOUT;
          const hurried = call.background && !call.wait && !mayBeSlow ? this.#hurried.signal : undefined;
          return this.attempt(next, { route, timeout: limit + (next.wait ?? 0), signals, extension, hurried });
        };
        const outcome = await (shared ? shared(next, signals, end, attempt) : attempt());
        if (outcome.ok) return outcome as Reply<T>;
        if (outcome.needsOwnRequest) shared = undefined;

        const { problem } = outcome;
        // On a first attempt, an expired key means that a clock is wrong. A new key cannot cause a duplicate.
        const isMisdated = mayRedate && problem?.code === 'idempotency_key_expired';
        mayRedate = false;
        if (isMisdated && this.#keys.advancePast(problem['forgotten_until'])) {
          call.key = this.#keys.next();
          continue;
        }
        if (outcome.action === 'stop' && settlesEarlierAttempts(outcome)) effect = outcome.effect;
        else if (outcome.effect === 'unknown') effect = 'unknown';
        if (effect === 'unknown') call.mayHaveApplied = true;

        tlsFailures = outcome.type === 'tls' ? tlsFailures + 1 : 0;
        const hasTriedAll = this.endpoints.hasTriedAll(tlsFailures);
        const isFinal = call.mayHaveApplied ? kind === 'once' : call.hasFallback;
        // An acknowledgement or release that gave up during a rotation would repeat work, or leave a lock held.
        const awaitsCredentials = call.background && problem?.status === 401 && this.rejections.mayPass;
        if ((outcome.action === 'stop' && !awaitsCredentials) || isFinal || hasTriedAll) {
          throw toError(outcome, effect);
        }
        const delay = backoff.next(outcome.retryAfter);
        if (now() + delay >= end) {
          // An attempt that the deadline cut short says less than the error response before it.
          const wasCutShort = outcome.type === 'unreachable' && limit < this.attemptTimeout;
          throw toError(wasCutShort && previous?.problem ? previous : outcome, effect);
        }
        previous = outcome;
        await sleep(delay, signals, call.background);
        next = withRemainingWait(next, waitEnd);
      }
    } catch (error) {
      const isAbort = error instanceof ClosedError || (error as Error).name === 'AbortError';
      throw isAbort && effect === 'unknown' ? abortError(signals, effect) : error;
    }
  }

  /** Makes one authenticated attempt, and fails over if its outcome calls for that. Rejects only on an abort. */
  async attempt(call: Call, attempt: Attempt): Promise<Reply | Failure> {
    const { route } = attempt;
    const [started, responses, tlsVersion] = [now(), route.liveness.responses, this.#network.connector.version];
    const wasAborted = isAborted(attempt.signals);
    const sending = this.#credentials.isRenewable
      ? this.#sendWithRenewableToken(call, attempt)
      : sendOnce(call, this.#credentials.token, attempt);
    const isUrgent = call.background && !call.wait;
    if (isUrgent) this.#urgent.add(sending);

    let outcome;
    try {
      outcome = await sending;
    } catch (error) {
      if (!call.wait && !wasAborted && route.abandon(started, responses)) this.endpoints.failOver(route);
      throw error;
    } finally {
      if (isUrgent) this.#urgent.delete(sending);
    }

    if (!outcome.ok && this.#hasNewTlsFiles(outcome, tlsVersion)) {
      return { ...outcome, type: outcome.problem ? 'problem' : 'unreachable', action: 'repeat' };
    }
    this.rejections.record(call, outcome, started);
    return outcome.ok ? outcome : this.#onFailure(outcome, attempt);
  }

  /** Shortens the attempts of background calls until the result is called, so that a shutdown has time to repeat them. */
  hurry(): () => void {
    this.#stopping++;
    this.#hurried.abort();
    return () => {
      if (--this.#stopping === 0) this.#hurried = new AbortController();
    };
  }

  /** Returns whether `error` ends a background loop. Once the TLS settings have worked, a TLS failure is an outage. */
  isFinal(error: unknown): boolean {
    if (isUnauthenticated(error)) return !this.rejections.mayPass;
    return error instanceof TlsError ? !this.#network.contact.isMade : isPermanent(error);
  }

  /** Lets the renewals that are due, and the acknowledgements, finish. It takes at most about `limit` milliseconds. */
  async catchUp(limit: number): Promise<void> {
    const end = now() + limit;
    // Overdue timers fire before this one.
    await sleep(1, []);
    while (this.#urgent.size > 0 && now() < end) {
      await settlesWithin(Promise.allSettled(this.#urgent), end - now());
      await platform.nextTurn();
    }
  }

  /** Reloads the TLS files if `failure` may be due to them. Returns whether they are newer than `version`. */
  #hasNewTlsFiles(failure: Failure, version: number): boolean {
    if (failure.type !== 'tls' && failure.problem?.status !== 401) return false;
    this.#network.connector.reload();
    return this.#network.connector.version !== version;
  }

  #onFailure(failure: Failure, { route }: Attempt): Failure {
    // A response that is not from Coracle ends this call, but the next call has the other nodes to try.
    const leavesNode = failure.action === 'fail_over' || failure.type === 'protocol';
    if (leavesNode) this.endpoints.failOver(route, failure.type === 'tls');
    if (failure.action !== 'fail_over' || failure.problem) return failure;
    // The last attempt of a call may be at another endpoint than the one that is avoided.
    const { conflict = '' } = this.affinity;
    const detail = failure.detail.includes(conflict) ? failure.detail : `${failure.detail}; ${conflict}`;
    const maxDelay = this.#network.urls.length > 1 ? MAX_FAILOVER_DELAY : Infinity;
    return { ...failure, detail, retryAfter: Math.min(failure.retryAfter ?? 0, maxDelay) };
  }

  async #sendWithRenewableToken(call: Call, attempt: Attempt): Promise<Reply | Failure> {
    const waitEnd = call.wait ? now() + call.wait : 0;
    const token = this.#credentials.token ?? (await this.#renewToken(call, attempt));
    if (typeof token !== 'string') return token;
    const first = await sendOnce(call, token, attempt);
    if (first.ok || first.problem?.status !== 401) return first;

    // A token can be revoked while a change waits, after that change was applied.
    const effect = call.wait && kindOf(call) !== 'read' ? 'unknown' : first.effect;
    try {
      const replacement = await this.#renewToken(call, attempt, token);
      if (replacement === token) return first;
      if (typeof replacement !== 'string') return replacement.action === 'stop' ? first : { ...replacement, effect };
      const second = await sendOnce(withRemainingWait(call, waitEnd), replacement, attempt);
      return second.ok || effect === 'none' || settlesEarlierAttempts(second) ? second : { ...second, effect };
    } catch (error) {
      throw error instanceof CoracleError && effect === 'unknown' ? abortError(attempt.signals, effect) : error;
    }
  }

  #renewToken(call: Call, { route, timeout, signals }: Attempt, rejected?: string): Promise<string | Failure> {
    // Other calls may share this login, so this call's signals end only its own wait.
    const login = { route, timeout: Math.min(timeout, this.attemptTimeout), signals: [this.closed] };
    const send = (request: Call): Promise<Reply | Failure> => sendOnce(request, undefined, login);
    const token = this.#credentials.renew({ route, isBackground: call.background ?? false, send }, rejected);
    return call.background ? abortable(token, signals) : inForeground(abortable(token, signals));
  }

  close(): void {
    this.#closer.abort(new ClosedError('the client is closed'));
    this.endpoints.close();
  }
}

/** A retry must not restart its wait. It always waits, because only then does it keep its position in a wait queue. */
function withRemainingWait(call: Call, waitEnd: number): Call {
  return call.wait ? { ...call, wait: Math.max(waitEnd - now(), 1) } : call;
}
