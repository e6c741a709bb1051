/** Keeps one acknowledgement of a worker in flight. Those that finish meanwhile travel together in the next request. */

import { jsonBody } from '../body.js';
import type { Core } from '../core.js';
import { ProblemError, ProtocolError } from '../errors.js';
import type { SettledMany } from '../generated/types.js';
import type { Call } from '../transport/call.js';
import { withQuery } from '../transport/url.js';
import { MAX_BATCH } from './renewals.js';

interface Ack {
  readonly receipt: string;
  resolve(): void;
  reject(error: unknown): void;
}

/** Returns the error that a request with only this receipt would get. */
function staleReceipt(): ProblemError {
  return new ProblemError({ code: 'receipt_stale', status: 409, retry: 'never', detail: 'the delivery has ended' });
}

export class Acks {
  readonly #core: Core;
  readonly #target: string;
  readonly #onFree: (count: number) => void;
  readonly #waiting: Ack[] = [];
  #isSending = false;

  /** `onFree` is called with the number of handlers whose acknowledgements have ended. */
  constructor(core: Core, path: string, onFree: (count: number) => void) {
    this.#core = core;
    this.#target = `${path}/ack`;
    this.#onFree = onFree;
  }

  /** Acknowledges one delivery, with the result that a request of its own would have. */
  send(receipt: string): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ receipt, resolve, reject });
      if (!this.#isSending) void this.#sendAll();
    });
  }

  async #sendAll(): Promise<void> {
    this.#isSending = true;
    for (let settled = 0; this.#waiting.length > 0;) {
      const batch = this.#waiting.splice(0, MAX_BATCH);
      await this.#sendBatch(batch).catch((error: unknown) => {
        for (const ack of batch) ack.reject(error);
      });
      const hasWaited = settled > 0;
      settled += batch.length;
      // If more acks have finished, the handlers wait for that one request, so that one receive serves both batches.
      if (this.#waiting.length > 0 && !hasWaited) continue;
      this.#onFree(settled);
      settled = 0;
    }
    this.#isSending = false;
  }

  async #sendBatch(batch: readonly Ack[]): Promise<void> {
    const { transport } = this.#core;
    const receipts = batch.map(({ receipt }) => receipt);
    const isLone = batch.length === 1;
    const target = isLone ? withQuery(this.#target, { receipt: receipts }) : this.#target;
    const call: Call = { method: 'POST', target, background: true, ...(isLone ? {} : jsonBody({ receipts })) };
    const prepared = this.#core.prepare(call, {});
    const { data } = await transport.send<Partial<SettledMany> | undefined>(prepared, [transport.closed]);
    const results = new Map(data?.items?.map(({ receipt, ok }) => [receipt, ok]));
    for (const ack of batch) {
      const isAccepted = isLone || results.get(ack.receipt);
      if (isAccepted) ack.resolve();
      else if (isAccepted === false) ack.reject(staleReceipt());
      else ack.reject(new ProtocolError('the response to an ack omits a receipt', 'unknown'));
    }
  }
}
