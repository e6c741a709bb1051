/** Exponential backoff with full jitter, from 50 ms to 5 s. */
export class Backoff {
  #ceiling = 50;

  /** Returns the next delay in milliseconds, which is at least `floor`. */
  next(floor = 0): number {
    const delay = Math.random() * this.#ceiling;
    this.#ceiling = Math.min(this.#ceiling * 2, 5000);
    return Math.max(delay, floor);
  }

  reset(): void {
    this.#ceiling = 50;
  }
}
