// Loads and draws what needs attention. The server's rules decide that; the screens only describe state.

import { href, objectHref } from '../router.js';
import { dismissButton } from './dismiss.js';
import { h } from './dom.js';
import { plural } from './format.js';
import { age, badge, hint, name, objectLink } from './text.js';

/** @typedef {Schemas['AttentionItem']} Problem */
/** @typedef {Pick<Schemas['AttentionList'], 'items' | 'total' | 'complete'>} Problems */

/** @type {Problems} */
export const NO_PROBLEMS = { items: [], total: 0, complete: true };
/** A list shows this many problems above its table. The rows show the others. */
const SHOWN = 3;

/**
 * @param {Reader} reader
 * @param {{ family: string, name?: string, prefix?: string | null }} objects One name, or a prefix.
 * @returns {Promise<Problems>}
 */
export function loadProblems(reader, objects) {
  // Most problems arise because nothing changes, so the change stream does not announce them.
  reader.dependsOnTime = true;
  return reader.get('v1/attention', objects);
}

/** The problems of a page, or nothing if it has none. @type {(problems: Problems) => View} */
export function problemPanel({ items, total, complete }) {
  const shown = items.slice(0, SHOWN);
  return [
    shown.length > 0 &&
      h(
        'section.problems',
        { 'aria-label': 'Needs attention' },
        problemList(shown),
        total > shown.length &&
          hint(`There ${total - shown.length === 1 ? 'is' : 'are'} ${plural(total - shown.length, 'more problem')}.`),
      ),
    !complete && hint('This list is too long to check for problems completely. The Overview checks everything.'),
  ];
}

/** @type {(items: Problem[]) => View} */
export function problemList(items) {
  /** @type {(item: Problem, index: number) => View} */
  const row = (item, index) =>
    h(
      'li',
      { key: JSON.stringify([item.kind, item.family, item.name ?? index, item.subscription]) },
      h(
        'span.severity',
        null,
        badge(toneOf(item), item.severity),
        item.since && h('span.muted', null, ' ', age(item.since)),
      ),
      h('span', null, linkedMessage(item), remedyLink(item), dismissButton(item)),
    );
  return h('ul.attention', null, items.map(row));
}

/** Returns the problems of one object, the worst first. @type {(problems: Problems, objectName: string) => Problem[]} */
export function problemsOf({ items }, objectName) {
  return items.filter((it) => it.name === objectName);
}

/** A badge for each problem of one object. @type {(problems: Problems, objectName: string) => View[]} */
export function problemBadges(problems, objectName) {
  return problemsOf(problems, objectName).map((it) => [badge(toneOf(it), labelOf(it)), ' ']);
}

/** @type {(problem: Problem) => string} */
export function labelOf({ kind }) {
  return kind === 'waiters' ? 'long wait' : kind.replaceAll('_', ' ');
}

/** @type {(problem: Problem) => import('./text.js').Tone} */
export function toneOf({ severity }) {
  return severity === 'critical' ? 'bad' : 'warn';
}

/** The server puts the object's name between backticks, which become a link here. @type {(item: Problem) => View} */
function linkedMessage({ message, family = '', name: object }) {
  const at = object ? message.indexOf(`\`${object}\``) : -1;
  if (object && at >= 0) {
    return [message.slice(0, at), objectLink(family, object), withCode(message.slice(at + object.length + 2))];
  }
  const list = objectHref(family, '') !== null && href([family], { show: 'attention' });
  return [withCode(message), list && [' ', h('a', { href: list }, `List the ${family}`)]];
}

/** Links to the screen that has the buttons for a remedy. @type {(item: Problem) => View} */
function remedyLink({ kind, family, name: queue }) {
  if (kind !== 'dead_letters' || family !== 'queues' || !queue) return null;
  // A dead-letter queue that is reported under its own name lists them as its messages.
  const target = href(['queues', queue], queue.endsWith('.dead') ? {} : { state: 'dead' });
  return [' ', h('a', { href: target }, 'Review and retry in the console')];
}

/** Shows the commands and names between backticks as code. @type {(text: string) => View} */
function withCode(text) {
  return text.split('`').map((part, index) => (index % 2 === 1 ? h('code', null, name(part, 700)) : part));
}
