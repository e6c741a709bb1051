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
  #isCallOutdated = false;

  constructor(keepAlive: KeepAlive, path: string, visibility: number) {
    this.#keepAlive = keepAlive;
    this.#path = path;
    this.#visibility = visibility;
  }

  get size(): number {
    return this.#deliveries.size;
  }

  accepts(visibility: number, count: number): boolean {
    return visibility === this.#visibility && this.size + count <= MAX_BATCH;
  }

  /**
   * Renews the deliveries of one receive, which are valid `until` a time on the client's clock, until each ends. They
   * are always in the same requests, so they share one validity.
   */
  add(deliveries: readonly DeliveryState[], until: number): void {
    const open = new Set(deliveries);
    const validity = new Validity(this.#keepAlive, this.#visibility, until, (loss) => {
      for (const delivery of open) delivery.lose(loss);
    });
    for (const delivery of deliveries) {
      const stop = (): void => {
        if (!open.delete(delivery)) return;
        if (open.size === 0) validity.stop();
        this.#remove(delivery);
      };
      delivery.renewal = { validity, stop };
      this.#deliveries.set(delivery.receipt, delivery);
    }

    const delay = until - (this.#visibility * 2) / 3 - now();
    if (this.#renewal) this.#renewal.update(this.#call(), delay);
    else this.#renewal = this.#keepAlive.start(this.#call(), this.#visibility, delay, this.#onRenewal);
  }

  #remove({ receipt }: DeliveryState): void {
    this.#deliveries.delete(receipt);
    if (this.size === 0) {
      this.#renewal?.stop();
      this.#renewal = undefined;
    } else if (!this.#isCallOutdated) {
      // One update serves all deliveries that a response has settled.
      this.#isCallOutdated = true;
      void Promise.resolve().then(() => {
        this.#isCallOutdated = false;
        this.#renewal?.update(this.#call());
      });
    }
  }

  #call(): Call {
    return renewalCall(this.#path, this.#visibility, [...this.#deliveries.keys()]);
  }

  readonly #onRenewal = ({ subject, outcome, received }: RenewalResult): void => {
    if (outcome.ok) {
      const renewed = new Map<Validity, number>();
      for (const item of (outcome.data as Partial<SettledMany> | undefined)?.items ?? []) {
        const delivery = this.#deliveries.get(item.receipt);
        const validity = delivery?.renewal?.validity;
        const until = outcome.sent + (parseDuration(item.valid_for) ?? this.#visibility);
        if (!item.ok) delivery?.lose(STALE);
        else if (validity) renewed.set(validity, Math.min(until, renewed.get(validity) ?? Infinity));
      }
      for (const [validity, until] of renewed) validity.extend(until, received);
      return;
    }

    // Only a request with a single receipt is rejected as stale. A 404 means that the source was deleted.
    const isStale = outcome.problem?.code === 'receipt_stale' || outcome.problem?.status === 404;
    for (const receipt of (JSON.parse((subject as Call).body as string) as { receipts: string[] }).receipts) {
      const delivery = this.#deliveries.get(receipt);
      if (isStale) delivery?.lose(STALE);
      else delivery?.renewal?.validity.noteFailure(outcome);
    }
  };
}
