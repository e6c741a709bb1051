/** Sends one request to one endpoint, with a time limit that includes the response's body. */

import { platform } from '#platform';
import { abortError, isAborted, onAbort } from '../abort.js';
import type { Signals } from '../abort.js';
import { MAX_DELAY, now } from '../clock.js';
import { CoracleError, TlsError, messageOf } from '../errors.js';
import type { Effect } from '../errors.js';
import type { Exchange, HttpRequest, HttpResponse } from '../platform/platform.js';
import { CLUSTER_HEADER, areDifferentClusters, describeConflict } from './affinity.js';
import { header, kindOf } from './call.js';
import type { Call, Failure, Reply } from './call.js';
import type { Route } from './endpoints.js';
import { classify } from './response.js';
import { withQuery } from './url.js';

/** The `data` of the reply to a `stream` call. The caller must `cancel` it. */
export interface OpenStream {
  readonly chunks: NonNullable<HttpResponse['chunks']>;
  readonly cancel: () => void;
}

export interface Attempt {
  readonly route: Route;
  /** The time limit in milliseconds, including the call's `wait`. */
  readonly timeout: number;
  readonly signals: Signals;
  /** Returns how much longer a large response may take if it keeps arriving. By default it gets no more time. */
  readonly extension?: () => number;
  /** Aborts when something stops, after which the attempt has little time. */
  readonly hurried?: AbortSignal | undefined;
}

/** A response keeps arriving if it has grown by this many bytes since its time limit was set. */
const PROGRESS_BYTES = 1 << 20;

export const HURRIED_TIMEOUT = 2000;

function toRequest(call: Call, token: string | undefined, cluster: string | undefined): HttpRequest {
  const headers: Record<string, string> = { 'coracle-values': 'base64', ...call.headers };
  if (token !== undefined) headers['authorization'] = `Bearer ${token}`;
  if (cluster !== undefined) headers[CLUSTER_HEADER] = cluster;
  if (call.key !== undefined) headers['idempotency-key'] = call.key;
  const target = call.wait ? withQuery(call.target, { wait: `${Math.ceil(call.wait)}ms` }) : call.target;
  const { method, body, stream = false, background = false } = call;
  return { method, target, headers, body, stream, background };
}

function networkFailure(error: unknown, endpoint: string, effect: Effect): Failure {
  const advice = platform.tlsAdvice(error);
  // `fetch` and connections to several addresses wrap the error that has the details.
  const inner: unknown = (error as Partial<AggregateError>).errors?.[0] ?? (error as Error).cause;
  const message = messageOf(inner ?? error).trim();
  // OpenSSL surrounds its reason with codes and source locations.
  const cause = /SSL routines:[^:]*:([^:]+)/.exec(message)?.[1] ?? message;
  if (advice !== undefined) {
    const detail = `TLS with ${endpoint} failed: ${cause}; ${advice}`;
    // In TLS 1.3, the server rejects a client certificate after the client has sent its request, unread.
    const isRejected = /alert.*(certificate|unknown ca|access denied|decrypt error)/i.test(cause);
    return { ok: false, type: 'tls', detail, effect: isRejected ? 'none' : effect, action: 'fail_over' };
  }
  const hint = cause.includes('ECONNREFUSED') ? '; start a node there, or correct the URL' : '';
  const detail = `the request to ${endpoint} failed: ${cause}${hint}`;
  return { ok: false, type: 'unreachable', detail, effect, action: 'fail_over' };
}

/** Returns a failure if a response to a request for the `expected` cluster must not be used. */
function checkCluster(response: HttpResponse, route: Route, expected: string | undefined): Failure | undefined {
  const seen = header(response, CLUSTER_HEADER);
  // A proxy's own response does not name a cluster.
  if (!seen) return undefined;
  const isChosen = route.network.affinity.observe(route, seen);
  const wasRejected = response.status === 410 && expected !== undefined && areDifferentClusters(expected, seen);
  if (isChosen && !wasRejected) return undefined;
  const detail = isChosen ? `${route.endpoint} now belongs to another cluster` : describeConflict(route.endpoint, seen);
  const effect = wasRejected ? 'none' : 'unknown';
  return { ok: false, type: 'unreachable', detail, effect, action: isChosen ? 'repeat' : 'fail_over' };
}

/** Resolves with the outcome. Rejects only if a signal aborts. */
export function sendOnce(call: Call, token: string | undefined, attempt: Attempt): Promise<Reply | Failure> {
  const { route, signals } = attempt;
  let { timeout } = attempt;
  if (isAborted(signals)) return Promise.reject(abortError(signals));

  const sent = now();
  const { affinity, contact } = route.network;
  const cluster = affinity.header;
  let exchange: Exchange;
  try {
    const request = toRequest(call, token, cluster);
    const { balancer } = route;
    exchange = balancer?.needsProof ? balancer.send(request, Boolean(call.wait)) : route.pool.send(request);
  } catch (error) {
    const type = error instanceof TlsError ? 'tls' : 'invalid';
    const detail = error instanceof CoracleError ? error.message : `cannot send the request: ${messageOf(error)}`;
    return Promise.resolve({ ok: false, type, detail, effect: 'none', action: 'stop' });
  }

  const isRead = kindOf(call) === 'read';
  const effect = (): Effect => (!isRead && exchange.maybeSent() ? 'unknown' : 'none');
  const cancel = (): void => {
    exchange.cancel();
  };

  // A renewal is never a client's first call, although it is the first of the keep-alive thread.
  const isFirst = !contact.isMade && call.kind !== 'renewal';
  const onFirstEnd = isFirst ? contact.begin(() => Boolean(call.wait) && exchange.maybeSent()) : undefined;

  return new Promise((resolve, reject) => {
    let hasFinished = false;
    const finish = (outcome: Reply | Failure | CoracleError): void => {
      hasFinished = true;
      onFirstEnd?.(outcome instanceof CoracleError || outcome.ok ? undefined : outcome.detail);
      clearTimeout(timer);
      stopListening();
      stopHurrying();
      stopWatching();
      stopTracking();
      if (outcome instanceof CoracleError) reject(outcome);
      else resolve(outcome);
    };

    const giveUp = (detail: string): void => {
      if (hasFinished) return;
      finish({ ok: false, type: 'unreachable', detail, effect: effect(), action: 'fail_over' });
      cancel();
    };

    let received = 0;
    const onTimeout = (): void => {
      const hasProgressed = exchange.receivedBytes() - received >= PROGRESS_BYTES;
      const extension = hasProgressed && !hasFinished ? (attempt.extension?.() ?? 0) : 0;
      received = exchange.receivedBytes();
      if (extension > 0) timer = startTimer(extension);
      else giveUp(`${route.endpoint} did not respond within ${Math.round(timeout)} ms`);
    };

    const onResponse = (response: HttpResponse): void => {
      route.liveness.noteResponse();
      // This response may itself cause a switch.
      stopWatching();
      const outcome = checkCluster(response, route, cluster) ?? classify(response, call, route.endpoint, sent);
      if (!contact.isMade && (outcome.ok || outcome.problem)) contact.succeed();
      if (!outcome.ok) {
        finish(isRead ? { ...outcome, effect: 'none' } : outcome);
        if (response.chunks) cancel();
      } else {
        finish(response.chunks ? { ...outcome, data: { chunks: response.chunks, cancel } } : outcome);
      }
      if (!response.chunks) route.balancer?.noteReport(response);
    };

    const startTimer = (delay: number): ReturnType<typeof setTimeout> => {
      // After the event loop was blocked, timers fire before the responses that have arrived meanwhile are read.
      const started = setTimeout(() => void platform.nextTurn().then(onTimeout), Math.min(delay, MAX_DELAY));
      if (call.background) platform.unref(started);
      return started;
    };

    const hurry = (): void => {
      const limit = now() - sent + HURRIED_TIMEOUT;
      if (limit >= timeout) return;
      timeout = limit;
      clearTimeout(timer);
      timer = startTimer(HURRIED_TIMEOUT);
    };

    let timer = startTimer(timeout);
    const stopHurrying = onAbort([attempt.hurried], hurry);
    if (attempt.hurried?.aborted) hurry();
    const stopTracking = route.liveness.track(() => giveUp(`${route.endpoint} is silent, and another node responds`));
    const stopListening = onAbort(signals, () => {
      finish(abortError(signals, effect()));
      cancel();
    });
    const stopWatching = onAbort(call.wait || call.stream ? [affinity.switched] : [], () => {
      const detail = `the client has left the cluster at ${route.endpoint}`;
      finish({ ok: false, type: 'unreachable', detail, effect: effect(), action: 'repeat' });
      cancel();
    });

    exchange.response.then(onResponse, (error: unknown) => {
      if (hasFinished) return;
      if (exchange.maybeSent()) route.noteBroken();
      finish(networkFailure(error, route.endpoint, effect()));
    });
  });
}
