/** Keeps renewals that are due together from opening a connection each. */

import { platform } from '#platform';

/** How many connections the renewals share while the cluster keeps up. */
export const USUAL_RENEWALS = 8;
/** Limits renewals that follow a failed one. At a starved node, more would only time out. */
export const MAX_RETRIES = 128;

export class RenewalSlots {
  readonly #waiting = new Set<() => void>();
  readonly #count: number;
  #used = 0;

  constructor(count: number) {
    this.#count = count;
  }

  /**
   * Calls `start` when a slot is free, or after `patience` milliseconds, which may be `Infinity`.
   * Returns a function that gives up the slot or the wait for it.
   */
  take(patience: number, start: () => void): () => void {
    let hasSlot = false;
    let timer: ReturnType<typeof setTimeout> | undefined;
    const leaveQueue = (): void => {
      clearTimeout(timer);
      this.#waiting.delete(admit);
    };
    const admit = (): void => {
      leaveQueue();
      hasSlot = this.#used < this.#count;
      if (hasSlot) this.#used++;
      start();
    };
    if (this.#used < this.#count) {
      admit();
    } else {
      this.#waiting.add(admit);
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
      const [next] = this.#waiting;
      next?.();
    };
  }
}
