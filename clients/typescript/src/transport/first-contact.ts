/** Warns once if a client's first calls reach no node, because they keep retrying in silence and the URL may be wrong. */

import { sleep } from '../clock.js';
import { warn } from '../log.js';

const PATIENCE = 2000;
/** One timer would fire before a blocked event loop has read the response. */
const STEPS = 4;

export class FirstContact {
  /** Whether a node has responded. */
  isMade = false;
  readonly #endpoints: readonly string[];
  readonly #closed: AbortSignal;
  /** The attempts in progress. Each returns whether it may be a long poll that a node has accepted. */
  readonly #attempts = new Set<() => boolean>();
  readonly #done = new AbortController();
  #failure: string | undefined;
  #isWatching = false;
  #steps = 0;

  constructor(endpoints: readonly string[], closed: AbortSignal) {
    this.#endpoints = endpoints;
    this.#closed = closed;
  }

  /** Records an attempt. Call the result when it has ended, with the reason if it failed. */
  begin(isWaiting: () => boolean): (failure?: string) => void {
    this.#attempts.add(isWaiting);
    if (!this.#isWatching) this.#watch().catch(() => undefined);
    return (failure) => {
      this.#attempts.delete(isWaiting);
      // A long poll that its caller has ended was no failure to reach a node.
      if (failure === undefined && isWaiting()) this.#steps = 0;
      this.#failure = failure ?? this.#failure;
    };
  }

  succeed(): void {
    this.isMade = true;
    this.#done.abort();
  }

  async #watch(): Promise<void> {
    this.#isWatching = true;
    for (this.#steps = 0; this.#steps < STEPS; this.#steps++) {
      await sleep(PATIENCE / STEPS, [this.#done.signal, this.#closed], true);
    }
    const isIdle = this.#attempts.size === 0 && this.#failure === undefined;
    if (isIdle || [...this.#attempts].some((isWaiting) => isWaiting())) {
      this.#isWatching = false;
      return;
    }
    const reason = this.#failure ?? 'check the URL (CORACLE_URL)';
    warn(`no node has responded yet at ${this.#endpoints.join(', ')}: ${reason}`);
  }
}
