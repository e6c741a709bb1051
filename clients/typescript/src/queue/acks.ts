/**
 * Sends a lone acknowledgement at once. Those that finish meanwhile travel together, when it ends or they fill a request.
 * A busy worker holds them back instead, and takes them along in its next receive. Messages that are requeued without a
 * failure are batched in the same way.
 */

import { abortable } from '../abort.js';
import { jsonBody } from '../body.js';
import { settlesWithin } from '../clock.js';
import { ProblemError, ProtocolError, isProblem } from '../errors.js';
import type { Settled, SettledMany } from '../generated/types.js';
import type { Call, Reply } from '../transport/call.js';
import { withQuery } from '../transport/url.js';
import { MAX_BATCH } from './renewals.js';

/** How long a request in flight delays the next batch during a shutdown, whose time is limited. */
const MAX_SHUTDOWN_HOLD = 100;

export interface Ack {
  readonly receipt: string;
  /** Whether a failed receive may have acknowledged it, which makes the receipt stale. */
  mayHaveApplied: boolean;
  resolve(): void;
  reject(error: unknown): void;
}

/** Returns the error that a request with only this receipt would get. */
function staleReceipt(): ProblemError {
  return new ProblemError({ code: 'receipt_stale', status: 409, retry: 'never', detail: 'the delivery has ended' });
}

function settle(ack: Ack, isAccepted: boolean): void {
  if (isAccepted || ack.mayHaveApplied) ack.resolve();
  else ack.reject(staleReceipt());
}

export class Acks {
  readonly #target: string;
  readonly #request: (call: Call) => Promise<Reply>;
  readonly #stopping: AbortSignal;
  readonly #onFree: ((count: number) => void) | undefined;
  readonly #waiting: Ack[] = [];
  #isSending = false;
  #isHeld = false;

  /**
   * `request` sends the calls to `target`, which settles receipts. `stopping` aborts when a shutdown begins. Until
   * then, `onFree` is called with the number of handlers whose acknowledgements have ended, or 0 if one is held.
   */
  constructor(
    target: string,
    request: (call: Call) => Promise<Reply>,
    stopping: AbortSignal,
    onFree?: (count: number) => void,
  ) {
    this.#target = target;
    this.#request = request;
    this.#stopping = stopping;
    this.#onFree = onFree;
  }

  /** Acknowledges one delivery, with the result that a request of its own would have. */
  send(receipt: string): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ receipt, mayHaveApplied: false, resolve, reject });
      if (this.#isHeld) this.#onFree?.(0);
      else this.release();
    });
  }

  /** Whether acknowledgements are waiting for a receive to take them. */
  get areHeld(): boolean {
    return this.#isHeld && !this.#isSending && this.#waiting.length > 0;
  }

  /** Starts no more requests. The caller must soon `take` the acknowledgements or `release` them. */
  hold(): void {
    this.#isHeld = true;
  }

  release(): void {
    this.#isHeld = false;
    if (this.#waiting.length >= (this.#isSending ? MAX_BATCH : 1)) void this.#sendAll();
  }

  /** Returns acknowledgements for a receive, by their receipts. Those that `report` leaves need `resend`. */
  take(): Map<string, Ack> {
    return new Map(this.#waiting.splice(0, MAX_BATCH).map((ack) => [ack.receipt, ack]));
  }

  /** Settles and removes the `carried` acknowledgements that have a result. */
  report(carried: Map<string, Ack>, results: readonly Settled[]): void {
    const before = carried.size;
    for (const { receipt, ok } of results) {
      const ack = carried.get(receipt);
      carried.delete(receipt);
      if (ack) settle(ack, ok);
    }
    this.#onFree?.(before - carried.size);
  }

  resend(carried: Map<string, Ack>, { mayHaveApplied }: Pick<Ack, 'mayHaveApplied'>): void {
    if (carried.size === 0) return;
    this.#waiting.unshift(...Array.from(carried.values(), (ack) => ({ ...ack, mayHaveApplied })));
    this.release();
  }

  async #sendAll(): Promise<void> {
    this.#isSending = true;
    for (let settled = 0; this.#isSending;) {
      const batch = this.#waiting.splice(0, MAX_BATCH);
      const sent = this.#sendBatch(batch).catch((error: unknown) => {
        for (const ack of batch) {
          if (ack.mayHaveApplied && isProblem(error, 'receipt_stale')) ack.resolve();
          else ack.reject(error);
        }
      });
      await abortable(sent, [this.#stopping]).catch(() => settlesWithin(sent, MAX_SHUTDOWN_HOLD));

      const hasWaited = settled > 0;
      settled += batch.length;
      this.#isSending = this.#waiting.length > 0 && !this.#isHeld;
      // If more acks have finished, the handlers wait for that one request, so that one receive serves both batches.
      if (this.#isSending && !hasWaited) continue;
      this.#onFree?.(settled);
      settled = 0;
    }
  }

  async #sendBatch(batch: readonly Ack[]): Promise<void> {
    const receipts = batch.map(({ receipt }) => receipt);
    const isLone = batch.length === 1;
    const target = isLone ? withQuery(this.#target, { receipt: receipts }) : this.#target;
    const call: Call = { method: 'POST', target, background: true, ...(isLone ? {} : jsonBody({ receipts })) };
    const { data } = (await this.#request(call)) as Reply<Partial<SettledMany> | undefined>;
    const results = new Map(data?.items?.map(({ receipt, ok }) => [receipt, ok]));
    for (const ack of batch) {
      const isAccepted = isLone || results.get(ack.receipt);
      if (isAccepted !== undefined) settle(ack, isAccepted);
      else ack.reject(new ProtocolError('the response to an ack omits a receipt', 'unknown'));
    }
  }
}
