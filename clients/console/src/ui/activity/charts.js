// Plots a recording's backlog and rates, with legends that show the figures of now or of the time under the pointer.

import { serverNow, steadyNow } from '../../api/clock.js';
import { h } from '../dom.js';
import { clockTime, count, perSecond } from '../format.js';
import { rateIn } from './buckets.js';

/** @typedef {import('./recording.js').Recording} Recording */
/** A level or total, and the class that colors it. @typedef {readonly [field: string, label: string, style: string]} Figure */
/** `values` has one entry per bucket. @typedef {{ label: string, style: string, values: (number | undefined)[], current?: number }} Line */
/**
 * The time axis, which both plots share.
 * @typedef {object} Axis
 * @property {number} width The number of steps from the left edge to the right.
 * @property {number | null} cursor The index of the bucket that the user points at.
 * @property {(index: number) => string} timeOf
 * @property {(index: number | null) => void} point
 */

const FEWEST_STEPS = 30;
const SCALE = new Intl.NumberFormat('en-US', { notation: 'compact', maximumSignificantDigits: 3 });
const ARROW_STEPS = new Map([
  ['ArrowLeft', -1],
  ['ArrowRight', 1],
]);

/** @type {(recording: Recording, figures: { levels: readonly Figure[], totals: readonly Figure[] }, redraw: () => void) => View} */
export function activityCharts(recording, { levels, totals }, redraw) {
  const now = steadyNow();
  const { start, step, items } = recording.buckets(now);
  /** @type {Axis} */
  const axis = {
    width: Math.max(items.length - 1, FEWEST_STEPS),
    cursor: recording.cursor === null ? null : Math.floor((recording.cursor - start) / step),
    timeOf: (index) => clockTime(new Date(serverNow() - now + start + index * step).toISOString()),
    point(index) {
      const nearest = index === null ? null : Math.min(Math.max(index, 0), items.length - 1);
      recording.cursor = nearest === null ? null : start + (nearest + 0.5) * step;
      if (nearest !== axis.cursor) redraw();
    },
  };

  const backlog = levels.map(([field, label, style]) => ({
    label,
    style,
    values: items.map((it) => it.peaks[field]),
    current: recording.level(field),
  }));
  const rates = totals.map(([field, label, style]) => ({
    label,
    style,
    values: items.map((it) => rateIn(it, field)),
    current: recording.rate(field)?.perSecond,
  }));
  return h(
    'div.charts',
    null,
    chart({ title: 'Backlog', period: 'now', format: count }, backlog, axis),
    chart({ title: 'Messages per second', period: 'recent average', format: perSecond }, rates, axis),
  );
}

/** @type {(text: { title: string, period: string, format: (value: number) => string }, lines: Line[], axis: Axis) => View} */
function chart({ title, period, format }, lines, axis) {
  const { width, cursor, timeOf } = axis;
  const peak = Math.max(...lines.flatMap((line) => line.values.map((value) => value ?? 0)));
  const top = roundedUp(peak);

  const drawing = h(
    'svg',
    {
      viewBox: `0 0 ${width} 100`,
      preserveAspectRatio: 'none',
      role: 'img',
      'aria-label': `Peak ${format(peak)}`,
      ...pointing(axis),
    },
    h('path.grid', { d: `M0,0H${width}M0,50H${width}M0,100H${width}` }),
    lines
      .map(({ label, style, values }) => h('path.line', { key: label, class: style, d: outline(values, top) }))
      .reverse(),
    cursor !== null && h('path.cursor', { d: `M${cursor},0V100` }),
  );
  const legend = lines.map(({ label, style, values, current }) => {
    const value = cursor === null ? current : values[cursor];
    return [
      h('span', { key: label, class: style }, label, ' ', h('strong', null, value === undefined ? '–' : format(value))),
      ' ',
    ];
  });

  return h(
    'figure.chart',
    { key: title, 'aria-label': title },
    h(
      'figcaption',
      null,
      h('strong', null, title),
      h('span.muted', null, cursor === null ? period : `at ${timeOf(cursor)}`),
    ),
    h(
      'div.scale',
      { 'aria-hidden': 'true' },
      [top, top / 2, 0].map((it) => h('span', null, SCALE.format(it))),
    ),
    drawing,
    h(
      'div.times',
      { 'aria-hidden': 'true' },
      [0, width / 2, width].map((it) => h('span', null, timeOf(it))),
    ),
    h('div.legend', null, legend),
  );
}

/** Lets the mouse, a finger and the arrow keys move the cursor. @type {(axis: Axis) => import('../dom.js').Props} */
function pointing({ width, cursor, point }) {
  /** @type {(event: PointerEvent & { currentTarget: Element }) => void} */
  const follow = ({ clientX, currentTarget }) => {
    const box = currentTarget.getBoundingClientRect();
    point(Math.round(((clientX - box.left) / box.width) * width));
  };
  /** @type {(event: KeyboardEvent) => void} */
  const onkeydown = ({ key }) => {
    const steps = ARROW_STEPS.get(key);
    if (steps) point(cursor === null ? width : cursor + steps);
  };
  const leave = () => point(null);
  return { tabindex: 0, onpointerdown: follow, onpointermove: follow, onpointerleave: leave, onblur: leave, onkeydown };
}

/** Returns a round number whose half is an integer. @type {(peak: number) => number} */
function roundedUp(peak) {
  const unit = 2 * 10 ** Math.floor(Math.log10(Math.max(peak, 1)));
  return Math.max(Math.ceil(peak / unit), 1) * unit;
}

/** Returns a path that breaks at unknown values. A value without neighbors is a dot. @type {(values: Line['values'], top: number) => string} */
function outline(values, top) {
  const steps = values.map((value, index) => {
    if (value === undefined) return '';
    const point = `${index},${(100 - (100 * value) / top).toFixed(1)}`;
    return values[index - 1] === undefined ? `M${point}h0` : `L${point}`;
  });
  return steps.join('');
}
