/**
 * Starts handlers one at a time. Synchronous handlers that started together would block the event loop for the sum of
 * their times, without an acknowledgement or renewal in between.
 */

import { platform } from '#platform';
import { now } from '../clock.js';
import type { Transport } from '../transport/transport.js';

/** A turn that took this long has blocked the event loop. */
const BLOCKED = 50;
const MAX_PAUSE = 1000;

export class Turns {
  readonly #transport: Transport;
  #last = Promise.resolve();

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Resolves when the caller may start its handler, which it must do at once. */
  take(): Promise<void> {
    const turn = this.#last.then(now);
    this.#last = turn.then(async (started) => {
      await platform.nextTurn();
      const blocked = now() - started;
      if (blocked >= BLOCKED) await this.#transport.catchUp(Math.min(blocked, MAX_PAUSE));
    });
    return turn.then(() => undefined);
  }
}
