/** Keeps renewals that are due together from opening a connection each. */

import { platform } from '#platform';

/** How many connections the renewals share while the cluster keeps up. */
const SLOTS = 8;

export class RenewalSlots {
  readonly #waiting = new Set<() => void>();
  #used = 0;

  /**
   * Calls `start` when a slot is free, or after `patience` milliseconds, because a claim matters more than a connection.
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
      hasSlot = this.#used < SLOTS;
      if (hasSlot) this.#used++;
      start();
    };
    if (this.#used < SLOTS) {
      admit();
    } else {
      this.#waiting.add(admit);
      timer = setTimeout(admit, patience);
      platform.unref(timer);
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
