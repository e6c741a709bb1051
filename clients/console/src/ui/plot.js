// Draws a small plot of one figure over time. The vertical axis starts at zero.

import { h } from './dom.js';
import { duration } from './format.js';

const [WIDTH, HEIGHT] = [360, 48];

/**
 * @param {string} label
 * @param {{ time: string, value: number }[]} points At least two, oldest first.
 * @param {(value: number) => string} format
 * @returns {View}
 */
export function plot(label, points, format) {
  const times = points.map(({ time }) => Date.parse(time));
  const start = Math.min(...times);
  const span = Math.max(...times) - start || 1;
  const peak = Math.max(...points.map(({ value }) => value));
  const line = points
    .map(({ time, value }) => [
      ((Date.parse(time) - start) / span) * WIDTH,
      HEIGHT - 1 - (value / (peak || 1)) * (HEIGHT - 4),
    ])
    .map((point) => point.map((coordinate) => coordinate.toFixed(1)).join(','))
    .join(' ');
  return h(
    'figure.plot',
    { key: label },
    h('figcaption', null, h('span.muted', null, label), h('strong', null, format(points.at(-1)?.value ?? 0))),
    h(
      'svg',
      { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', 'aria-hidden': 'true' },
      h('polygon', { points: `0,${HEIGHT} ${line} ${WIDTH},${HEIGHT}` }),
      h('polyline', { points: line }),
    ),
    h('div.axis', null, h('span', null, `${duration(span)} ago`), h('span', null, `peak ${format(peak)}`)),
  );
}
