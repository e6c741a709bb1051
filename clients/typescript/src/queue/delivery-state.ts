/**
 * The lifecycle of one delivery. Background work refers only to this and never to its `Delivery`, so that one which
 * the application has dropped can be garbage collected.
 */

import { abortable, onAbort } from '../abort.js';
import { inForeground } from '../clock.js';
import type { Core, WriteOptions } from '../core.js';
import { ClaimLostError, isProblem } from '../errors.js';
import type { Loss } from '../errors.js';
import { warn } from '../log.js';
import { CLIENT_CLOSED, SWITCHED } from '../session/lease.js';
import type { Lease } from '../session/lease.js';
import type { Validity } from '../session/validity.js';
import { withQuery } from '../transport/url.js';
import type { Query } from '../transport/url.js';
import type { Acks } from './acks.js';

export type Origin = { readonly queue: string } | { readonly topic: string; readonly subscription: string };

/** The queue or subscription that a delivery is from. */
interface Source {
  readonly core: Core;
  readonly path: string;
  readonly origin: Origin;
  readonly requeues: Acks;
}

export const STALE: Loss = { reason: 'revoked', detail: 'its receipt is stale, so another receiver may have it' };
const SETTLED: Loss = { reason: 'released', detail: 'it was already acknowledged or returned' };
const LEFT_BEHIND: Loss = { ...SWITCHED, reason: 'revoked' };
const ABANDONED: Loss = { reason: 'released', detail: 'the program dropped it without ack or nack' };

export class DeliveryState {
  readonly receipt: string;
  readonly origin: Origin;
  /** Set while the delivery is renewed. */
  renewal: { readonly validity: Validity; stop(): void } | undefined;
  /** Whether the program has read the receipt, with which it can settle the message without the `Delivery`. */
  isReceiptKnown = false;
  readonly #core: Core;
  readonly #path: string;
  readonly #requeues: Acks;
  /** The session that the delivery ends with, if it has one. */
  readonly #lease: Lease | undefined;
  readonly #stopListening: () => void;
  #controller: AbortController | undefined;
  #loss: Loss | undefined;
  /** A shutdown or time limit that the handler has been told of. The delivery lasts until the handler ends. */
  #interruption: Loss | undefined;
  #isOverdue = false;
  #hasNoticed = false;
  #hasHandler = false;
  #isSettling = false;
  #lossWhileSettling: Loss | undefined;

  constructor({ core, path, origin, requeues }: Source, receipt: string, lease: Lease | undefined) {
    this.receipt = receipt;
    this.origin = origin;
    this.#core = core;
    this.#path = path;
    this.#requeues = requeues;
    this.#lease = lease;
    const { switched } = core.transport.affinity;
    this.#stopListening = onAbort([core.closing, lease?.signal, switched], () => {
      const loss = switched.aborted ? LEFT_BEHIND : (lease?.loss ?? CLIENT_CLOSED);
      if (loss.reason !== 'closed') this.lose(loss);
      else if (this.#hasHandler) this.interrupt(loss);
      else if (this.#isSettling && lease?.loss) this.#end(loss);
      else void this.giveBack(loss);
    });
  }

  /** Names the queue or topic. */
  get source(): string {
    const { origin } = this;
    return 'queue' in origin ? `queues/${origin.queue}` : `topics/${origin.topic}`;
  }

  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    const loss = this.#loss ?? this.#interruption;
    if (loss && loss !== SETTLED) this.#controller.abort(this.errorFor(loss));
    return this.#controller.signal;
  }

  /** Whether the handler can have seen a loss or an interruption. It can see a closed client in a failed call. */
  get mayHaveStoppedEarly(): boolean {
    return this.#controller !== undefined || this.#hasNoticed || this.#core.isCloseNoticed;
  }

  /** Whether this process has acknowledged or returned the delivery by itself. */
  get isSettled(): boolean {
    return this.#loss === SETTLED;
  }

  /** Whether the time limit has interrupted the handler, and the delivery has not ended since. */
  get isOverdue(): boolean {
    return this.#isOverdue && !this.#loss;
  }

  /** Returns why the application should stop, if it should. */
  observe(): Loss | undefined {
    this.#lease?.remaining();
    this.renewal?.validity.remaining();
    const loss = this.#loss ?? this.#interruption;
    this.#hasNoticed ||= loss !== undefined;
    return loss;
  }

  /** Keeps the message in flight while `handling` runs, also during a shutdown. It must settle the message. */
  async handleWith(handling: Promise<void>): Promise<void> {
    this.#hasHandler = true;
    // Closing the session ends its deliveries, so it has to wait for their handlers.
    const block: Promise<unknown> = Promise.allSettled([handling]).then(() => this.#lease?.blocks.delete(block));
    this.#lease?.blocks.add(block);
    // Closing the client waits for this, for a bounded time.
    await this.#core.track(abortable(handling, [this.#core.transport.closed])).catch(() => {
      if (!this.#loss) warn(`the client is closed under a running handler, so a message of ${this.source} times out`);
      this.#end(CLIENT_CLOSED);
    });
  }

  /** Tells the handler to stop. */
  interrupt(loss: Loss): void {
    if (this.#loss || this.#interruption) return;
    this.#interruption = loss;
    this.#controller?.abort(this.errorFor(loss));
  }

  /** Tells the handler to stop, and lets the delivery time out if it does not. */
  exceed(loss: Loss): void {
    this.#isOverdue = !this.#interruption;
    this.renewal?.stop();
    this.interrupt(loss);
  }

  /** Ends the delivery because its renewals have failed or its session is lost. A worker reports that when the handler ends. */
  lose(loss: Loss): void {
    if (!this.#hasHandler && !this.#isSettling && !this.#loss) warn(this.errorFor(loss).message);
    this.#end(loss);
  }

  /** Requeues the message of a `Delivery` that was garbage collected, unless its receipt or signal may be in use. */
  async abandon(): Promise<void> {
    if (this.isReceiptKnown || this.#controller) return;
    if (!(await this.giveBack(ABANDONED))) return;
    warn(`a message of ${this.source} was requeued, because ${ABANDONED.detail}`);
  }

  /** Ends the delivery, and requeues the message without counting a failure. Resolves with whether that succeeded. */
  async giveBack(loss: Loss): Promise<boolean> {
    if (this.#loss || this.#isSettling) return false;
    this.#end(loss);
    // If this fails, the visibility timeout requeues the message.
    return this.#core.track(this.#requeues.send(this.receipt)).then(
      () => true,
      () => false,
    );
  }

  /** Waits for a request that settles the delivery if it resolves with true. It never rejects. */
  async settleWith(request: Promise<boolean>): Promise<void> {
    // A renewal that races with the request finds the receipt stale, which is then no loss.
    this.#isSettling = true;
    const isSettled = await request.catch(() => false);
    this.#isSettling = false;
    const loss = isSettled ? SETTLED : this.#lossWhileSettling;
    if (loss) this.#end(loss);
    else if (this.#core.closing.aborted && !this.#hasHandler) await this.giveBack(CLIENT_CLOSED);
  }

  settle(verb: 'ack' | 'nack', query: Query, options: WriteOptions): Promise<void> {
    return this.settleBy(verb, (receipt) => {
      const { transport } = this.#core;
      const target = withQuery(`${this.#path}/${verb}`, { receipt, ...query });
      const call = this.#core.prepare({ method: 'POST', target, background: true }, options);
      return transport.send(call, [transport.closed, options.signal], this.#core.timeoutOf(options));
    });
  }

  /** Settles the delivery with `send`, unless it is known to have ended. */
  async settleBy(verb: 'ack' | 'nack', send: (receipt: string) => Promise<unknown>): Promise<void> {
    this.renewal?.validity.remaining();
    const earlier = this.#loss;
    // After a local timeout, only the cluster knows whether the receipt is still good.
    if (earlier && ['revoked', 'released', 'closed'].includes(earlier.reason)) throw this.errorFor(earlier);
    // Closing the client waits for this request, so that finished work is not repeated.
    const request = this.#core.track(send(this.receipt));
    await inForeground(this.settleWith(request.then(() => true)));
    await request.catch((cause: unknown) => {
      const isStale = isProblem(cause, 'receipt_stale');
      // Further renewals would hide the message forever if the caller does not try again.
      this.#end(isStale ? STALE : { reason: 'timeout', detail: `its ${verb} failed` });
      // A worker's report should name a blocked event loop, and not only its consequence.
      throw isStale ? this.errorFor((this.#hasHandler ? earlier : undefined) ?? STALE, cause) : cause;
    });
  }

  errorFor(loss: Loss, cause?: unknown): ClaimLostError {
    return new ClaimLostError(`a message of ${this.source}`, loss, cause === undefined ? undefined : { cause });
  }

  #end(loss: Loss): void {
    if (this.#isSettling) this.#lossWhileSettling ??= loss;
    if (this.#isSettling || this.#loss) return;
    this.#loss = loss;
    this.renewal?.stop();
    this.#stopListening();
    if (loss !== SETTLED) this.#controller?.abort(this.errorFor(loss));
  }
}
