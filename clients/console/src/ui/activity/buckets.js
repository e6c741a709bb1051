// Sums up readings in a bounded number of buckets of equal duration.
//
// When the buckets run out, neighbors merge. That keeps each level's peak and each total's increase.

import { increase } from './rates.js';

/** @typedef {import('./rates.js').Reading} Reading */
/**
 * A figure that was not observed during a bucket has no entry.
 * @typedef {object} Bucket
 * @property {Record<string, number>} peaks
 * @property {Record<string, { amount: number, ms: number }>} growth The increase within the `ms` that were observed.
 */
/** `step` is the duration of a bucket in milliseconds. @typedef {{ start: number, step: number, items: Bucket[] }} Buckets */

export const MAX_BUCKETS = 160;
const FIRST_STEP_MS = 2000;
/** Over a shorter time, a single message would look like a burst. */
const SHORTEST_MS = 1000;

/** @type {(start: number) => Buckets} */
export function noBuckets(start) {
  return { start, step: FIRST_STEP_MS, items: [] };
}

/**
 * Adds the time between two readings, over which the growth of the totals is spread evenly.
 * @type {(buckets: Buckets, before: Reading, after: Reading) => Buckets}
 */
export function withInterval(buckets, before, after) {
  const { start, step, items } = extendedTo(buckets, after.time);

  for (let index = Math.floor((before.time - start) / step); index < items.length; index += 1) {
    const from = start + index * step;
    const ms = Math.min(after.time, from + step) - Math.max(before.time, from);
    /** @type {Bucket} */
    const part = { peaks: index === items.length - 1 ? after.levels : before.levels, growth: {} };
    for (const total of Object.keys(after.totals)) {
      const amount = increase(before, after, total);
      if (amount !== null && ms > 0) part.growth[total] = { amount: (amount * ms) / (after.time - before.time), ms };
    }
    items[index] = merged([items[index], part]);
  }

  return { start, step, items };
}

/** Returns a copy whose last bucket contains `time`. @type {(buckets: Buckets, time: number) => Buckets} */
export function extendedTo({ start, step, items }, time) {
  const length = Math.floor((time - start) / step) + 1;
  if (length <= MAX_BUCKETS)
    return { start, step, items: Array.from({ length }, (_, index) => items[index] ?? merged([])) };

  const pairs = Array.from({ length: MAX_BUCKETS / 2 }, (_, index) => merged(items.slice(2 * index, 2 * index + 2)));
  return extendedTo({ start, step: 2 * step, items: pairs }, time);
}

/** @type {(bucket: Bucket, total: string) => number | undefined} */
export function rateIn({ growth }, total) {
  const { amount, ms } = growth[total] ?? { amount: 0, ms: 0 };
  return ms < SHORTEST_MS ? undefined : (amount * 1000) / ms;
}

/** @type {(parts: Bucket[]) => Bucket} */
function merged(parts) {
  /** @type {Bucket} */
  const sum = { peaks: {}, growth: {} };
  for (const { peaks, growth } of parts) {
    for (const [level, peak] of Object.entries(peaks)) sum.peaks[level] = Math.max(sum.peaks[level] ?? 0, peak);
    for (const [total, { amount, ms }] of Object.entries(growth)) {
      const earlier = sum.growth[total] ?? { amount: 0, ms: 0 };
      sum.growth[total] = { amount: earlier.amount + amount, ms: earlier.ms + ms };
    }
  }
  return sum;
}
