// Chooses the figures of a queue that its page records and plots.

import { steadyNow } from '../../api/clock.js';

export const FIGURES = /** @type {const} */ ({
  levels: [
    ['ready', 'Ready', 'incoming'],
    ['in_flight', 'In flight', 'ok'],
    ['waiting', 'Delayed, blocked or held', 'idle'],
  ],
  totals: [
    ['sent', 'Sent', 'incoming'],
    ['acked', 'Acknowledged', 'ok'],
    ['failed', 'Failed deliveries', 'warn'],
    ['dead', 'Dead-lettered', 'bad'],
  ],
});

/** @type {(queue: import('./reads.js').Queue | null) => import('../../ui/activity/rates.js').Reading} */
export function readingOf(queue) {
  const time = steadyNow();
  // Messages can pass through an unconfigured queue between two loads, so its rates are unknown and not zero.
  if (!queue) return { time, levels: { ready: 0, in_flight: 0, waiting: 0 }, totals: {}, isAbsent: true };

  const { since, ...totals } = queue.totals ?? {};
  const waiting = queue.delayed + queue.blocked + queue.held;
  return { time, levels: { ready: queue.ready, in_flight: queue.in_flight, waiting }, totals, since };
}
