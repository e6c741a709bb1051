// Records an object's levels and totals while its page is open.
//
// A page does not poll, so a reading holds for as long as the change stream names no change. That time is provisional until
// the next reading, because a dead stream is silent too. An interruption leaves a gap from the last reading on.

import { extendedTo, noBuckets, withInterval } from './buckets.js';
import { addReading, rate } from './rates.js';

/** @typedef {import('./rates.js').Reading} Reading */
/** @typedef {import('./buckets.js').Buckets} Buckets */

/** A page is drawn every second. After a pause this long, it was frozen and may have missed changes. */
const FROZEN_MS = 20_000;

export class Recording {
  /** The time that the user points at in the plots. @type {number | null} */
  cursor = null;
  /** @type {Buckets | null} */
  #buckets = null;
  /** The readings of about the last minute, and none from before an interruption. @type {Reading[]} */
  #recent = [];
  #heldUntil = 0;
  #lastTick = 0;

  /** Takes a reading, which must not be stale or older than the last. @type {(reading: Reading) => void} */
  add(reading) {
    this.tick('loading', reading.time);

    const held = this.#held();
    this.#buckets = withInterval(this.#withHeld(reading.time), held ?? reading, reading);
    this.#recent = addReading(this.#recent, reading);
    this.#heldUntil = reading.time;
  }

  /** Notes whether the last reading still holds. @type {(freshness: import('../../live/visit.js').Freshness, now: number) => void} */
  tick(freshness, now) {
    if (freshness === 'unknown' || now - this.#lastTick > FROZEN_MS) this.#recent = [];
    if (freshness === 'current') this.#heldUntil = now;
    this.#lastTick = now;
  }

  /** @type {(now: number) => Buckets} */
  buckets(now) {
    return extendedTo(this.#withHeld(now), now);
  }

  /** @type {(level: string) => number | undefined} */
  level(level) {
    return this.#recent.at(-1)?.levels[level];
  }

  /** The average of about the last minute. @type {(total: string) => ReturnType<typeof rate>} */
  rate(total) {
    return rate(this.#recent, total, this.#heldUntil);
  }

  /** The last reading, at the last time at which it held. @type {() => Reading | undefined} */
  #held() {
    const last = this.#recent.at(-1);
    return last && { ...last, time: this.#heldUntil };
  }

  /** @type {(now: number) => Buckets} */
  #withHeld(now) {
    const buckets = this.#buckets ?? noBuckets(now);
    const last = this.#recent.at(-1);
    const held = this.#held();
    return last && held ? withInterval(buckets, last, held) : buckets;
  }
}
