// Derives the rates of the last minute from the totals that an open page has seen.

/**
 * What one load found.
 * @typedef {object} Reading
 * @property {number} time In milliseconds, by a steady clock.
 * @property {Record<string, number>} levels Figures that rise and fall, such as the number of ready messages.
 * @property {Record<string, number>} totals Figures that only grow while `since` stays the same.
 * @property {string} [since] When the totals began, if they have.
 * @property {boolean} [isAbsent] The object has no totals now, and they will begin at zero.
 */

const WINDOW_MS = 60_000;
/** A rate over a shorter time would mostly be noise. */
const SHORTEST_MS = 3000;

/**
 * Totals restart when their object is recreated, and go back when a backup is restored.
 * @type {(before: Reading, after: Reading) => boolean}
 */
function hasRestarted(before, after) {
  if (before.since !== undefined && before.since !== after.since) return true;
  return Object.entries(after.totals).some(([total, value]) => value < (before.totals[total] ?? 0));
}

/** Returns how much a total grew, or `null` if that is unknown. @type {(before: Reading, after: Reading, total: string) => number | null} */
export function increase(before, after, total) {
  const from = before.isAbsent ? 0 : before.totals[total];
  const to = after.totals[total];
  return from === undefined || to === undefined || hasRestarted(before, after) ? null : to - from;
}

/** Returns the readings that still matter after a new one. @type {(readings: Reading[], reading: Reading) => Reading[]} */
export function addReading(readings, reading) {
  const last = readings.at(-1);
  if (!last || reading.isAbsent || hasRestarted(last, reading)) return [reading];
  return [...readings.slice(baseline(readings, reading.time)), reading];
}

/**
 * Returns the increase of a total per second, and the milliseconds that this average covers. The last reading must still
 * hold at `now`.
 * @type {(readings: Reading[], total: string, now: number) => { perSecond: number, span: number } | null}
 */
export function rate(readings, total, now) {
  const first = readings.at(baseline(readings, now));
  const last = readings.at(-1);
  if (!first || !last || now - first.time < SHORTEST_MS) return null;

  const span = now - first.time;
  const growth = increase(first, last, total);
  return growth === null ? null : { perSecond: (growth * 1000) / span, span };
}

/** The index of the last reading before the window, or else of the first. @type {(readings: Reading[], now: number) => number} */
function baseline(readings, now) {
  return Math.max(
    readings.findLastIndex(({ time }) => time <= now - WINDOW_MS),
    0,
  );
}
