/** Sends calls to the cluster, with authentication, failover, retries and a deadline. */

import { abortError, abortable } from '../abort.js';
import type { Signals } from '../abort.js';
import { inForeground, now, sleep } from '../clock.js';
import type { Settings } from '../config.js';
import { ClosedError, CoracleError, TlsError, isPermanent } from '../errors.js';
import type { Effect } from '../errors.js';
import { sendOnce } from './attempt.js';
import type { Attempt } from './attempt.js';
import { Backoff } from './backoff.js';
import { kindOf, toError } from './call.js';
import type { Call, Failure, Reply } from './call.js';
import { Credentials } from './credentials.js';
import { Endpoints } from './endpoints.js';
import { IdempotencyKeys } from './idempotency.js';
import { settlesEarlierAttempts } from './response.js';

/** The `Retry-After` of one node's proxy says nothing about the next node, so it delays a failover only this long. */
const MAX_FAILOVER_DELAY = 1000;

export class Transport {
  readonly endpoints: Endpoints;
  readonly endpointCount: number;
  readonly timeout: number;
  readonly attemptTimeout: number;
  /** How many renewals are being sent to a second node. */
  hedges = 0;
  #hasConnected = false;
  readonly #credentials: Credentials;
  readonly #keys = new IdempotencyKeys();
  readonly #closer = new AbortController();
  /** Aborts when the transport is closed. Every caller includes it, or a signal that aborts earlier. */
  readonly closed: AbortSignal = this.#closer.signal;

  constructor(settings: Settings) {
    this.endpoints = new Endpoints(settings);
    this.endpointCount = settings.endpoints.length;
    this.timeout = settings.timeout;
    this.attemptTimeout = settings.attemptTimeout;
    this.#credentials = new Credentials(settings.auth);
  }

  /** Sends a call until it has a final outcome, or `timeout` has passed on top of its `wait`. */
  async send<T>(call: Call, signals: Signals, timeout = this.timeout): Promise<Reply<T>> {
    const kind = kindOf(call);
    let mayRedate = kind === 'change' && call.key === undefined;
    if (mayRedate) call.key = this.#keys.next();
    const waitEnd = now() + (call.wait ?? 0);
    const end = waitEnd + timeout;
    const backoff = new Backoff();
    let effect: Effect = 'none';
    let previous: Failure | undefined;
    let tlsFailures = 0;
    try {
      for (let next = call; ;) {
        const limit = Math.max(Math.min(this.attemptTimeout, end - now()), 1);
        const route = this.endpoints.current;
        const outcome = await this.attempt(next, { route, timeout: limit + (next.wait ?? 0), signals });
        if (outcome.ok) return outcome as Reply<T>;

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

        tlsFailures = outcome.type === 'tls' ? tlsFailures + 1 : 0;
        const isUnsafe = kind === 'once' && effect === 'unknown';
        if (outcome.action === 'stop' || isUnsafe || tlsFailures >= this.endpointCount) {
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
        // A change is repeated exactly, because older servers reject its key if `wait` differs.
        if (kind === 'read' && call.wait) next = { ...call, wait: Math.max(waitEnd - now(), 1) };
      }
    } catch (error) {
      const isAbort = error instanceof ClosedError || (error as Error).name === 'AbortError';
      throw isAbort && effect === 'unknown' ? abortError(signals, effect) : error;
    }
  }

  /** Makes one authenticated attempt, and fails over if its outcome calls for that. Rejects only on an abort. */
  async attempt(call: Call, attempt: Attempt): Promise<Reply | Failure> {
    const outcome = await (this.#credentials.isRenewable
      ? this.#sendWithRenewableToken(call, attempt)
      : sendOnce(call, this.#credentials.token, attempt));
    if (outcome.ok || outcome.problem) this.#hasConnected = true;
    if (outcome.ok) return outcome;
    // A response that is not from Coracle ends this call, but the next call has the other nodes to try.
    if (outcome.action === 'fail_over' || outcome.type === 'protocol') this.endpoints.failOver(attempt.route);
    const isProxyDown = outcome.action === 'fail_over' && !outcome.problem && this.endpointCount > 1;
    return isProxyDown ? { ...outcome, retryAfter: Math.min(outcome.retryAfter ?? 0, MAX_FAILOVER_DELAY) } : outcome;
  }

  /** Returns whether `error` ends a background loop. Once the TLS settings have worked, a TLS failure is an outage. */
  isFinal(error: unknown): boolean {
    return error instanceof TlsError ? !this.#hasConnected : isPermanent(error);
  }

  async #sendWithRenewableToken(call: Call, attempt: Attempt): Promise<Reply | Failure> {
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
      const second = await sendOnce(call, replacement, attempt);
      return second.ok || effect === 'none' || settlesEarlierAttempts(second) ? second : { ...second, effect };
    } catch (error) {
      throw error instanceof CoracleError && effect === 'unknown' ? abortError(attempt.signals, effect) : error;
    }
  }

  #renewToken(call: Call, { route, timeout, signals }: Attempt, rejected?: string): Promise<string | Failure> {
    // Other calls may share this login, so this call's signals end only its own wait.
    const login = { route, timeout: Math.min(timeout, this.attemptTimeout), signals: [this.closed] };
    const token = this.#credentials.renew((request) => sendOnce(request, undefined, login), rejected);
    return call.background ? abortable(token, signals) : inForeground(abortable(token, signals));
  }

  close(): void {
    this.#closer.abort(new ClosedError('the client is closed'));
    this.endpoints.close();
  }
}
