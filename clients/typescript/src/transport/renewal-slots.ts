/** Keeps renewals that are due together from opening a connection each. */

import { platform } from '#platform';

/** How many connections the renewals share while the cluster keeps up. */
export const USUAL_RENEWALS = 8;
/** More renewals in flight would spend their time on handshakes, or keep a starved node starved. */
export const PEAK_RENEWALS = 256;

interface Waiter {
  readonly deadline: number;
  /** It is `undefined` once the renewal has stopped waiting. */
  admit: (() => void) | undefined;
}

/** Serves the earliest deadline first, so that a short TTL does not run out behind long ones. */
export class RenewalSlots {
  /** The earliest deadline is last. */
  readonly #waiting: Waiter[] = [];
  readonly #count: number;
  #used = 0;

  constructor(count: number) {
    this.#count = count;
  }

  /**
   * Calls `start` when a slot is free, or after `patience` milliseconds, which may be `Infinity`.
   * Returns a function that gives up the slot or the wait for it.
   */
  take({ deadline, patience }: { deadline: number; patience: number }, start: () => void): () => void {
    let hasSlot = false;
    let timer: ReturnType<typeof setTimeout> | undefined;
    const leaveQueue = (): void => {
      clearTimeout(timer);
      waiter.admit = undefined;
    };
    const admit = (): void => {
      leaveQueue();
      hasSlot = this.#used < this.#count;
      if (hasSlot) this.#used++;
      start();
    };

    const waiter: Waiter = { deadline, admit };
    if (this.#used < this.#count) {
      admit();
    } else {
      this.#enqueue(waiter);
      if (patience < Infinity) {
        timer = setTimeout(admit, patience);
        platform.unref(timer);
      }
    }

    return () => {
      leaveQueue();
      if (!hasSlot) return;
      hasSlot = false;
      this.#used--;
      while (this.#used < this.#count && this.#waiting.length > 0) this.#waiting.pop()?.admit?.();
    };
  }

  #enqueue(waiter: Waiter): void {
    let low = 0;
    let high = this.#waiting.length;
    while (low < high) {
      const middle = Math.floor((low + high) / 2);
      const other = this.#waiting[middle];
      if (other && other.deadline > waiter.deadline) low = middle + 1;
      else high = middle;
    }
    this.#waiting.splice(low, 0, waiter);
  }
}
