/**
 * Lets the attempts of concurrent sends to one queue or topic share requests. The ordinary retry loop decides each
 * call's result. Retries share requests too, or an overloaded node would get a hundred for each one that has failed.
 */

import { platform } from '#platform';
import { abortError, onAbort, throwIfAborted } from './abort.js';
import type { Signals } from './abort.js';
import { isRecord } from './arguments.js';
import { MAX_DELAY, now } from './clock.js';
import type { Core, WriteOptions } from './core.js';
import type { Effect } from './errors.js';
import type { Call, Failure, Reply } from './transport/call.js';
import { problemFailure } from './transport/response.js';
import type { SharedAttempt } from './transport/transport.js';

/** From this many requests to one queue or topic, further ones wait. */
const MAX_IN_FLIGHT = 4;
/** From this many, even full requests wait. In a larger burst, a node might finish none in time. */
const MAX_SHARED_IN_FLIGHT = 16;
const MAX_SENDS = 100;
const MAX_BYTES = 256 << 10;
/** Larger values gain little from a shared request, which has them in base64. */
const MAX_VALUE_BYTES = 32 << 10;
/** How many milliseconds sends travel alone after a server or proxy has rejected a shared request. */
const PAUSE = 600_000;

/** With `alone` or `slot`, the call makes its own attempt. With `slot`, that already counts as in flight. */
type Outcome = Reply | Failure | 'alone' | 'slot';

interface WaitingSend {
  readonly encoded: string;
  readonly resolve: (outcome: Outcome) => void;
}

/** The attempts to one queue or topic. It exists while one of them is in flight. */
interface Outbox {
  readonly path: string;
  readonly waiting: Set<WaitingSend>;
  inFlight: number;
  bytes: number;
}

export class Combiner {
  readonly #core: Core;
  readonly #outboxes = new Map<string, Outbox>();
  #pausedUntil: number;

  constructor(core: Core, isEnabled: boolean) {
    this.#core = core;
    this.#pausedUntil = isEnabled ? -Infinity : Infinity;
  }

  /** Sends a single request with one message to the queue or topic at `path`. The caller has checked `options`. */
  send<T>(path: string, call: Call, options: WriteOptions): Promise<T> {
    const isLarge = (call.body?.length ?? 0) > MAX_VALUE_BYTES;
    if (isLarge || now() < this.#pausedUntil) return this.#core.fetch(call, options);
    return this.#core.fetch(call, options, (...attempt) => this.#attempt(path, ...attempt));
  }

  async #attempt(
    path: string,
    ...[call, signals, end, sendAlone]: Parameters<SharedAttempt>
  ): Promise<Reply | Failure> {
    throwIfAborted(signals);
    const outbox = this.#outboxes.get(path) ?? { path, waiting: new Set(), inFlight: 0, bytes: 0 };
    this.#outboxes.set(path, outbox);

    let outcome: Outcome = 'slot';
    if (outbox.inFlight < MAX_IN_FLIGHT) outbox.inFlight++;
    else outcome = await this.#wait(outbox, encode(call), signals, end);
    if (typeof outcome !== 'string') return outcome;

    try {
      return await sendAlone();
    } finally {
      if (outcome === 'slot') this.#leave(outbox);
    }
  }

  #wait(outbox: Outbox, encoded: string, signals: Signals, end: number): Promise<Outcome> {
    return new Promise((resolve, reject) => {
      /** Ends the wait, and returns the effect of any shared request on the call. */
      const withdraw = (): Effect => {
        clearTimeout(timer);
        stopListening();
        if (!outbox.waiting.delete(send)) return 'unknown';
        outbox.bytes -= encoded.length;
        return 'none';
      };
      const onTimeout = (): void => {
        const detail = `no node responded to a message for ${outbox.path} before the timeout`;
        resolve({ ok: false, type: 'unreachable', detail, effect: withdraw(), action: 'stop' });
      };
      const onOutcome = (outcome: Outcome): void => {
        withdraw();
        resolve(outcome);
      };

      const send = { encoded, resolve: onOutcome };
      const timer = setTimeout(onTimeout, Math.min(Math.ceil(end - now()), MAX_DELAY));
      const stopListening = onAbort(signals, () => reject(abortError(signals, withdraw())));
      outbox.waiting.add(send);
      outbox.bytes += encoded.length;
      const isFull = outbox.waiting.size >= MAX_SENDS || outbox.bytes >= MAX_BYTES;
      if (isFull && outbox.inFlight < MAX_SHARED_IN_FLIGHT) this.#depart(outbox);
    });
  }

  #leave(outbox: Outbox): void {
    outbox.inFlight--;
    if (outbox.waiting.size > 0) this.#depart(outbox);
    else if (outbox.inFlight === 0) this.#outboxes.delete(outbox.path);
  }

  #depart(outbox: Outbox): void {
    const sends: WaitingSend[] = [];
    let bytes = 0;
    for (const send of outbox.waiting) {
      outbox.waiting.delete(send);
      sends.push(send);
      bytes += send.encoded.length;
      if (sends.length === MAX_SENDS || bytes >= MAX_BYTES) break;
    }

    outbox.bytes -= bytes;
    outbox.inFlight++;
    if (sends.length === 1) sends[0]?.resolve('slot');
    else platform.runDetached(() => void this.#share(outbox, sends));
  }

  async #share(outbox: Outbox, sends: readonly WaitingSend[]): Promise<void> {
    const { transport, closing } = this.#core;
    const body = `{"sends":[${sends.map(({ encoded }) => encoded).join(',')}]}`;
    const headers = { 'content-type': 'application/json' };
    const call: Call = { method: 'POST', target: `${outbox.path}/combined`, headers, body };
    const route = transport.endpoints.current;
    const timeout = Math.min(transport.attemptTimeout, transport.timeout);

    // This rejects if the client closes, which has also ended the calls, or if there are no credentials to send.
    const shared = await transport.attempt(call, { route, timeout, signals: [closing] }).catch(() => undefined);
    const outcomes = shared?.ok ? split(shared, sends.length) : sends.map(() => this.#afterFailure(shared));
    if (shared?.ok && outcomes.some(needsOtherNode)) transport.endpoints.failOver(route);
    sends.forEach((send, index) => send.resolve(outcomes[index] ?? 'alone'));

    // Callers that send again at once then meet in the next request.
    await platform.nextTurn();
    this.#leave(outbox);
  }

  /** Returns one call's outcome. No failure of a shared request is final for a message. */
  #afterFailure(failure: Failure | undefined): Outcome {
    if (failure?.action !== 'stop') return failure ?? 'alone';
    if (failure.effect === 'unknown') return { ...failure, action: 'repeat', needsOwnRequest: true };
    if (failure.type === 'protocol') this.#pausedUntil = now() + PAUSE;
    return 'alone';
  }
}

/** Returns a single request as part of a shared one. */
function encode({ target, headers, key, body }: Call): string {
  const query = target.split('?')[1];
  const base64 = (body as Uint8Array).toBase64();
  return JSON.stringify({ query, headers: { ...headers, 'idempotency-key': key }, base64 });
}

/** Returns the outcome of each send. After a 401, an attempt alone refreshes the credentials. */
function split(shared: Reply, count: number): Outcome[] {
  const results = isRecord(shared.data) && shared.data['results'];
  if (!Array.isArray(results) || results.length !== count || !results.every(isResult)) {
    const detail = `the response does not have a result for each of ${count} messages`;
    const failure: Failure = { ok: false, type: 'protocol', detail, effect: 'unknown', action: 'repeat' };
    return Array<Failure>(count).fill({ ...failure, needsOwnRequest: true });
  }

  return results.map(({ status, body, retry_after = 0 }): Outcome => {
    if (status < 300) return { ...shared, status, data: body };
    return status === 401 ? 'alone' : { ...problemFailure({ ...body, status }), retryAfter: retry_after * 1000 };
  });
}

function isResult(result: unknown): result is { status: number; retry_after?: number; body: object } {
  return isRecord(result) && typeof result['status'] === 'number' && isRecord(result['body']);
}

function needsOtherNode(outcome: Outcome): boolean {
  return typeof outcome !== 'string' && !outcome.ok && outcome.action === 'fail_over';
}
