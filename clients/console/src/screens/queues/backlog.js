// Draws a queue's messages as a bar with one segment per state, so that backlogs can be compared at a glance.

import { h } from '../../ui/dom.js';
import { count } from '../../ui/format.js';

/** @typedef {import('./reads.js').Queue} Queue */

/** @type {{ label: string, style: string, size: (queue: Queue) => number }[]} */
const SEGMENTS = [
  { label: 'in flight', style: 'ok', size: (it) => it.in_flight },
  { label: 'ready', style: 'ready', size: (it) => it.ready },
  { label: 'delayed, blocked or held', style: 'idle', size: (it) => it.delayed + it.blocked + it.held },
  { label: 'dead', style: 'bad', size: (it) => it.dead },
];
/** A segment takes at least this share of the bar, so that one message stays visible beside thousands. */
const SMALLEST = 0.015;

/** The number of messages that a queue's bar shows. @type {(queue: Queue) => number} */
export function backlogSize(queue) {
  return SEGMENTS.reduce((sum, { size }) => sum + size(queue), 0);
}

/** A bar that `scale` messages would fill. @type {(queue: Queue, scale: number) => View} */
export function backlogBar(queue, scale) {
  const present = SEGMENTS.filter(({ size }) => size(queue) > 0);
  const label = present.map((it) => `${count(it.size(queue))} ${it.label}`).join(', ') || 'empty';
  let end = 0;
  const segments = present.map(({ style, size }) => {
    const [x, width] = [end, Math.max(size(queue) / scale, SMALLEST)];
    end += width;
    return h('rect', { key: style, class: style, x, width, height: 1 });
  });
  const box = { viewBox: `0 0 ${Math.max(end, 1)} 1`, preserveAspectRatio: 'none' };
  return h('svg.backlog', { ...box, role: 'img', 'aria-label': label }, h('title', null, label), segments);
}

/** @type {() => View} */
export function backlogLegend() {
  return h(
    'p.hint.legend',
    { 'aria-hidden': 'true' },
    SEGMENTS.map(({ label, style }) => h('span', { class: style }, label)),
  );
}
