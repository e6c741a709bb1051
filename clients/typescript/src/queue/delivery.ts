/** A message from a queue or subscription that this process must acknowledge or return. */

import { abortable, onAbort } from '../abort.js';
import { checkOptions, invalid } from '../arguments.js';
import { inForeground } from '../clock.js';
import { WRITE } from '../core.js';
import type { Core, WriteOptions } from '../core.js';
import { formatDuration } from '../duration.js';
import type { Duration } from '../duration.js';
import { ClaimLostError, isProblem } from '../errors.js';
import type { Loss } from '../errors.js';
import { CLIENT_CLOSED } from '../session/lease.js';
import type { Validity } from '../session/validity.js';
import { withQuery } from '../transport/url.js';
import type { Query } from '../transport/url.js';
import { Value } from '../value.js';

/** The fields that the messages of queues and subscriptions share. */
export interface Message {
  value?: Value;
  headers?: Record<string, string>;
  receipt?: string;
  deliveries?: number;
  valid_for?: string;
}

export type Origin = { readonly queue: string } | { readonly topic: string; readonly subscription: string };

export interface NackOptions extends WriteOptions {
  /** Why the delivery failed. It is stored with a dead letter, and is cut to 512 bytes. */
  reason?: string | undefined;
  /** How long to hide the message before it is delivered again. */
  delay?: Duration | undefined;
  /** With `false`, the delivery does not count as a failure. */
  count?: boolean | undefined;
  /** Makes the message a dead letter now. */
  fatal?: boolean | undefined;
}

export const STALE: Loss = { reason: 'revoked', detail: 'its receipt is stale, so another receiver may have it' };
const SETTLED: Loss = { reason: 'released', detail: 'it was already acknowledged or returned' };

/** The server would reject a longer reason, which would leave the message in flight. */
const MAX_REASON_BYTES = 512;

function shorten(reason: string): string {
  if (typeof reason !== 'string') throw invalid('reason', 'a string', reason);
  const bytes = new Uint8Array(MAX_REASON_BYTES);
  const { written } = new TextEncoder().encodeInto(reason.replace(/\p{Control}/gu, ' '), bytes);
  return new TextDecoder().decode(bytes.subarray(0, written));
}

/** One delivery. Its visibility timeout is renewed in the background until `ack` or `nack`. */
export class Delivery<M extends Message = Message> implements AsyncDisposable {
  /** The message as the server sent it, with its ID, group and other fields. */
  readonly message: M;
  readonly value: Value;
  readonly headers: Readonly<Record<string, string>>;
  /** How often the message has been delivered, including this time. */
  readonly attempt: number;
  readonly receipt: string;
  /** @internal */
  readonly origin: Origin;
  /** Set while the delivery is renewed. @internal */
  renewal: { readonly validity: Validity; stop(): void } | undefined;
  readonly #core: Core;
  readonly #path: string;
  readonly #stopListening: () => void;
  #controller: AbortController | undefined;
  #loss: Loss | undefined;
  /** A shutdown that the handler has been told of. The delivery lasts until the handler ends. */
  #interruption: Loss | undefined;
  #hasNoticedInterruption = false;
  #hasHandler = false;
  #isSettling = false;
  #lossWhileSettling: Loss | undefined;

  /** @internal */
  constructor(core: Core, path: string, origin: Origin, message: M, receipt: string) {
    this.receipt = receipt;
    this.message = message;
    this.value = message.value ?? new Value(new Uint8Array());
    this.headers = message.headers ?? {};
    this.attempt = message.deliveries ?? 1;
    this.origin = origin;
    this.#core = core;
    this.#path = path;
    this.#stopListening = onAbort([core.closing], () => {
      if (this.#hasHandler) this.interrupt(CLIENT_CLOSED);
      else void this.giveBack(CLIENT_CLOSED);
    });
  }

  /** Aborts with a `ClaimLostError` if the message may have gone to another receiver, or a shutdown returns it. */
  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    const loss = this.#loss ?? this.#interruption;
    if (loss && loss !== SETTLED) this.#controller.abort(this.#errorFor(loss));
    return this.#controller.signal;
  }

  /** Whether the delivery is neither settled nor lost. */
  get isOpen(): boolean {
    this.renewal?.validity.remaining();
    this.#hasNoticedInterruption = this.#interruption !== undefined;
    return !this.#loss && !this.#interruption;
  }

  /** Returns why the handler's return is no success: the delivery is lost, or it may have stopped early. @internal */
  get cutShortBy(): Loss | undefined {
    this.renewal?.validity.remaining();
    // A handler can see a closed client in any call.
    const mayHaveNoticed = this.#controller ?? (this.#hasNoticedInterruption || this.#core.closing.aborted);
    return this.#loss ?? (mayHaveNoticed ? this.#interruption : undefined);
  }

  /** Whether this process has acknowledged or returned the delivery by itself. @internal */
  get isSettled(): boolean {
    return this.#loss === SETTLED;
  }

  text(): string {
    return this.value.text();
  }

  json(): unknown {
    return this.value.json();
  }

  /** Throws a `ClaimLostError` if the delivery has ended. It sends no request. */
  check(): void {
    const loss = this.isOpen ? undefined : (this.#loss ?? this.#interruption);
    if (loss) throw this.#errorFor(loss);
  }

  /** Acknowledges the message, so that it is not delivered again. Rejects with a `ClaimLostError` if too late. */
  async ack(options: WriteOptions = {}): Promise<void> {
    checkOptions(options, WRITE);
    await this.#settle('ack', {}, options);
  }

  /** Reports a failure. The message is delivered again, or becomes a dead letter. */
  async nack(options: NackOptions = {}): Promise<void> {
    checkOptions(options, [...WRITE, 'reason', 'delay', 'count', 'fatal']);
    const { count, fatal } = options;
    const reason = options.reason === undefined ? undefined : shorten(options.reason);
    const delay = options.delay === undefined ? undefined : formatDuration(options.delay, 'delay');
    await this.#settle('nack', { reason, delay, count, fatal }, options);
  }

  /** Returns the message as a failure, unless it was settled. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (this.isOpen) await this.nack({ reason: 'the receiver did not acknowledge the message' });
  }

  /** Keeps the message in flight while `handling` runs, also during a shutdown. It must settle the message. @internal */
  async handleWith(handling: Promise<void>): Promise<void> {
    this.#hasHandler = true;
    // Closing the client waits for this, for a bounded time.
    await this.#core.track(abortable(handling, [this.#core.transport.closed])).catch(() => {
      if (!this.#loss)
        console.warn(`coracle: the client is closed under a running handler, so a message of ${this.#path} times out`);
      this.end(CLIENT_CLOSED);
    });
  }

  /** Tells the handler to stop. @internal */
  interrupt(loss: Loss): void {
    if (this.#loss || this.#interruption) return;
    this.#interruption = loss;
    this.#controller?.abort(this.#errorFor(loss));
  }

  /** Ends the delivery, and requeues the message without counting a failure. It never rejects. @internal */
  async giveBack(loss: Loss): Promise<void> {
    const { receipt } = this;
    if (this.#loss || this.#isSettling) return;
    this.end(loss);
    const target = withQuery(`${this.#path}/nack`, { receipt, count: false, delay: '0s' });
    // If this fails, the visibility timeout requeues the message.
    await this.#core.cleanUp({ method: 'POST', target }).catch(() => undefined);
  }

  /** Waits for a request that settles the delivery if it resolves with true. It never rejects. @internal */
  async settleWith(request: Promise<boolean>): Promise<void> {
    // A renewal that races with the request finds the receipt stale, which is then no loss.
    this.#isSettling = true;
    const isSettled = await request.catch(() => false);
    this.#isSettling = false;
    const loss = isSettled ? SETTLED : this.#lossWhileSettling;
    if (loss) this.end(loss);
    else if (this.#core.closing.aborted && !this.#hasHandler) await this.giveBack(CLIENT_CLOSED);
  }

  /** @internal */
  end(loss: Loss): void {
    if (this.#isSettling) this.#lossWhileSettling ??= loss;
    if (this.#isSettling || this.#loss) return;
    this.#loss = loss;
    this.renewal?.stop();
    this.#stopListening();
    if (loss !== SETTLED) this.#controller?.abort(this.#errorFor(loss));
  }

  async #settle(verb: 'ack' | 'nack', query: Query, options: WriteOptions): Promise<void> {
    const { receipt } = this;
    // After a local timeout, only the cluster knows whether the receipt is still good.
    if (this.#loss && ['revoked', 'released', 'closed'].includes(this.#loss.reason)) throw this.#errorFor(this.#loss);
    const { transport } = this.#core;
    const target = withQuery(`${this.#path}/${verb}`, { receipt, ...query });
    const call = this.#core.prepare({ method: 'POST', target, background: true }, options);
    const timeout = this.#core.timeoutOf(options);
    // Closing the client waits for this request, so that finished work is not repeated.
    const request = this.#core.track(transport.send(call, [transport.closed, options.signal], timeout));
    await inForeground(this.settleWith(request.then(() => true)));
    await request.catch((cause: unknown) => {
      const isStale = isProblem(cause, 'receipt_stale');
      // Further renewals would hide the message forever if the caller does not try again.
      this.end(isStale ? STALE : { reason: 'timeout', detail: `its ${verb} failed` });
      throw isStale ? this.#errorFor(STALE, cause) : cause;
    });
  }

  #errorFor(loss: Loss, cause?: unknown): ClaimLostError {
    const { origin } = this;
    const source = 'queue' in origin ? `queues/${origin.queue}` : `topics/${origin.topic}`;
    return new ClaimLostError(`a message of ${source}`, loss, cause === undefined ? undefined : { cause });
  }
}
