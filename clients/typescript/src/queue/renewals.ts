/** Renews the open deliveries of one queue or subscription together, every third of their visibility timeout. */

import { jsonBody } from '../body.js';
import { now } from '../clock.js';
import { formatDuration, parseDuration } from '../duration.js';
import type { SettledMany } from '../generated/types.js';
import type { KeepAlive, Renewal, RenewalResult } from '../session/keep-alive.js';
import { Validity } from '../session/validity.js';
import type { Call } from '../transport/call.js';
import { STALE } from './delivery-state.js';
import type { DeliveryState } from './delivery-state.js';

/** The most receipts that the server accepts in one request, and the most messages in one receive. */
export const MAX_BATCH = 100;

export function renewalCall(path: string, visibility: number, receipts: readonly string[]): Call {
  const target = `${path}/renew?visibility=${formatDuration(visibility, 'visibility')}`;
  return { method: 'POST', target, kind: 'renewal', ...jsonBody({ receipts }) };
}

export class DeliveryRenewals {
  readonly #keepAlive: KeepAlive;
  readonly #path: string;
  readonly #visibility: number;
  readonly #deliveries = new Map<string, DeliveryState>();
  #renewal: Renewal | undefined;

  constructor(keepAlive: KeepAlive, path: string, visibility: number) {
    this.#keepAlive = keepAlive;
    this.#path = path;
    this.#visibility = visibility;
  }

  get size(): number {
    return this.#deliveries.size;
  }

  accepts(visibility: number): boolean {
    return visibility === this.#visibility && this.size < MAX_BATCH;
  }

  /** Renews a delivery, which is valid `until` a time on the client's clock, until it ends. */
  add(delivery: DeliveryState, until: number): void {
    const { receipt } = delivery;
    const validity = new Validity(this.#keepAlive, this.#visibility, until, delivery.lose.bind(delivery));
    const stop = (): void => {
      validity.stop();
      if (!this.#deliveries.delete(receipt)) return;
      if (this.size > 0) {
        this.#renewal?.update(this.#call());
      } else {
        this.#renewal?.stop();
        this.#renewal = undefined;
      }
    };
    delivery.renewal = { validity, stop };
    this.#deliveries.set(receipt, delivery);
    const delay = until - (this.#visibility * 2) / 3 - now();
    if (this.#renewal) this.#renewal.update(this.#call(), delay);
    else this.#renewal = this.#keepAlive.start(this.#call(), this.#visibility, delay, this.#onRenewal);
  }

  #call(): Call {
    return renewalCall(this.#path, this.#visibility, [...this.#deliveries.keys()]);
  }

  readonly #onRenewal = ({ call, outcome, received }: RenewalResult): void => {
    if (outcome.ok) {
      for (const item of (outcome.data as Partial<SettledMany> | undefined)?.items ?? []) {
        const delivery = this.#deliveries.get(item.receipt);
        const until = outcome.sent + (parseDuration(item.valid_for) ?? this.#visibility);
        if (item.ok) delivery?.renewal?.validity.extend(until, received);
        else delivery?.lose(STALE);
      }
      return;
    }
    // Only a request with a single receipt is rejected as stale. A 404 means that the source was deleted.
    const isStale = outcome.problem?.code === 'receipt_stale' || outcome.problem?.status === 404;
    for (const receipt of (JSON.parse(call.body as string) as { receipts: string[] }).receipts) {
      const delivery = this.#deliveries.get(receipt);
      if (isStale) delivery?.lose(STALE);
      else delivery?.renewal?.validity.noteFailure(outcome);
    }
  };
}
