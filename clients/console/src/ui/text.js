// The small parts of a screen: headings, names, times, states and facts.

import { objectHref } from '../router.js';
import { h, reveal } from './dom.js';
import { clockTime, duration, elapsed, shorten } from './format.js';

/** @typedef {'ok' | 'warn' | 'bad' | 'idle'} Tone */

/** Control characters, zero-width spaces and byte-order marks, which would make different names look the same. */
const INVISIBLE = /[\p{Cc}\u00ad\u200b\u2028\u2029\u2060\ufeff]/gu;
/** The spaces that a browser does not draw. */
const UNSEEN_SPACES = /^ +| {2,}| $/g;

/**
 * Shows a name or other short text that a user chose. It cannot affect the text around it, and is shortened.
 * @type {(text: string, limit?: number) => View}
 */
export function name(text, limit = 80) {
  const shown = shorten(text, limit).replace(UNSEEN_SPACES, (spaces) => '␣'.repeat(spaces.length));
  return h('bdi', { title: text.length > limit && shorten(text, 1000) }, reveal(shown, INVISIBLE));
}

/** Like {@link name}, for text such as a stack trace, whose lines and indentation are kept. @type {(text: string, limit?: number) => View} */
export function prose(text, limit = 80) {
  const lines = shorten(text.trimEnd(), limit).split(/\r?\n/);
  const shown = lines.map((line) => reveal(line.replaceAll('\t', '    '), INVISIBLE)).join('\n');
  return h('bdi.prose', { title: text.length > limit && shorten(text, 1000) }, shown);
}

/**
 * Links to an object's screen, if its resource type has one.
 * @type {(family: string, objectName: string, label?: string) => View}
 */
export function objectLink(family, objectName, label = objectName) {
  const href = objectHref(family, objectName);
  return href === null ? name(label) : h('a', { href }, name(label));
}

/**
 * Links to the session of a holder or waiter, labeled with its owner text or else the session's ID.
 * @type {(who: { session?: string | null, owner?: string | null }) => View}
 */
export function ownerLink({ session, owner }) {
  return session ? objectLink('sessions', session, owner || session) : owner && name(owner);
}

/**
 * The screen's title, after links to the screens above it and before its buttons.
 * @type {(title: string, options?: { parents?: [label: string, href: string][], actions?: View }) => View}
 */
export function heading(title, { parents = [], actions } = {}) {
  const crumbs = parents.map(([label, href]) => [
    h('a', { href }, name(label, 40)),
    h('span', { 'aria-hidden': 'true' }, '›'),
  ]);
  return h(
    'div.heading',
    null,
    h(
      'div.title',
      null,
      crumbs.length > 0 && h('nav.crumbs', { 'aria-label': 'Breadcrumbs' }, crumbs),
      h('h1', null, name(title, 200)),
    ),
    actions && h('div.actions', null, actions),
  );
}

/** The sentence that answers the screen's question. @type {(...sentence: View[]) => View} */
export function answer(...sentence) {
  return h('p.answer', null, sentence);
}

/** A titled part of a screen. @type {(title: string, ...content: View[]) => View} */
export function section(title, ...content) {
  return h('section', { key: title, 'aria-label': title }, h('h2', null, title), content);
}

/** A state, in words and in color. @type {(tone: Tone, label: string) => View} */
export function badge(tone, label) {
  return h('span.badge', { class: tone }, label);
}

/** @type {(tone: Tone, ...content: View[]) => View} */
export function notice(tone, ...content) {
  return h('p.notice', { class: tone }, content);
}

/** A secondary remark. @type {(...content: View[]) => View} */
export function hint(...content) {
  return h('p.hint', null, content);
}

/** @type {(label: string, onclick: () => unknown, style?: 'primary' | 'danger' | 'quiet') => View} */
export function button(label, onclick, style) {
  return h('button', { type: 'button', class: style, onclick }, label);
}

/** Labeled values. Those without a value are left out. @type {(entries: [label: string, value: View][]) => View} */
export function facts(entries) {
  const shown = entries.filter(([, value]) => value || value === 0);
  return h(
    'dl.facts',
    null,
    shown.map(([label, value]) => h('div', { key: label }, h('dt', null, label), h('dd', null, value))),
  );
}

/** Headers or metadata, one per line. @type {(map?: Record<string, unknown> | null) => View} */
export function pairs(map) {
  const entries = Object.entries(map ?? {});
  return (
    entries.length > 0 &&
    entries.map(([key, value]) => h('div', { key }, name(key), ': ', name(String(value), Infinity)))
  );
}

/** A timestamp as the local time of day. @type {(time: string) => View} */
export function timeOfDay(time) {
  return h('time', { datetime: time, title: time }, clockTime(time));
}

/** The time since a timestamp, such as `12 min`. @type {(time: string) => View} */
export function age(time) {
  return h('time', { datetime: time, title: clockTime(time) }, duration(elapsed(time)));
}

/** A timestamp relative to now, such as `12 min ago` or `in 40 s`. @type {(time: string) => View} */
export function relativeTime(time) {
  const ms = elapsed(time);
  return h(
    'time',
    { datetime: time, title: clockTime(time) },
    ms < -1000 ? `in ${duration(-ms)}` : `${duration(ms)} ago`,
  );
}

/** Joins items as in `a, b and 3 more`. @type {(items: View[], limit?: number) => View} */
export function series(items, limit = 5) {
  const shown = items.length > limit ? [...items.slice(0, limit), `${items.length - limit} more`] : items;
  return shown.map((item, index) => [index > 0 && (index === shown.length - 1 ? ' and ' : ', '), item]);
}

/** A bar that is filled to a fraction. State the figure beside it. @type {(fraction: number, tone?: Tone) => View} */
export function meter(fraction, tone) {
  const width = `${(Math.min(Math.max(fraction, 0), 1) * 100).toFixed(1)}%`;
  return h('svg.meter', { class: tone, 'aria-hidden': 'true' }, h('rect', { width, height: '100%' }));
}
