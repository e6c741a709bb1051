// Derives a queue's rates from the totals that an open page has seen.

/** @typedef {NonNullable<import('../../api/http.js').Schemas['Queue']['totals']>} Totals */
/** `time` is in milliseconds, by any steady clock. @typedef {{ time: number, totals: Totals }} Sample */

const WINDOW_MS = 60_000;
/** A rate over a shorter time would mostly be noise. */
const SHORTEST_MS = 3000;

/** Returns the samples that still matter after a new reading. @type {(samples: Sample[], totals: Totals | undefined, time: number) => Sample[]} */
export function addSample(samples, totals, time) {
  if (!totals) return [];
  const since = samples.at(-1)?.totals.since;
  // The totals start again when a queue is deleted, or is unconfigured and becomes empty.
  const earlier = since === undefined || since === totals.since ? samples : [];
  return [...earlier.slice(baseline(earlier, time)), { time, totals }];
}

/**
 * Returns the increase of a total per second, and the milliseconds that this average covers. A page is not loaded while
 * nothing changes, so the last sample holds until `now`.
 * @type {(samples: Sample[], total: 'sent' | 'acked' | 'failed' | 'dead', now: number) => { perSecond: number, span: number } | null}
 */
export function rate(samples, total, now) {
  const [first, last] = [samples.at(baseline(samples, now)), samples.at(-1)];
  if (!first || !last || now - first.time < SHORTEST_MS) return null;
  const span = now - first.time;
  return { perSecond: ((last.totals[total] - first.totals[total]) * 1000) / span, span };
}

/** The index of the last sample before the window, or else of the first. @type {(samples: Sample[], now: number) => number} */
function baseline(samples, now) {
  return Math.max(
    samples.findLastIndex(({ time }) => time <= now - WINDOW_MS),
    0,
  );
}
