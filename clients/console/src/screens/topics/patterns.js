// Finds the patterns that match a topic. The API lists a subscription only under the name that it was created with.

import { scopes } from '../../api/account.js';
import { PAGE_SIZE, scan } from '../../ui/listing.js';

/** Each segment costs two requests. Wildcards after this many segments are found by one search. */
const LISTED_SEGMENTS = 4;

/** @type {(topic: string) => boolean} */
export function isPattern(topic) {
  return /(^|\.)[*>](\.|$)/.test(topic);
}

/** Whether a pattern or topic name matches a topic. @type {(pattern: string, topic: string) => boolean} */
export function covers(pattern, topic) {
  const wanted = pattern.split('.');
  const actual = topic.split('.');
  const fits = wanted.at(-1) === '>' ? actual.length >= wanted.length : actual.length === wanted.length;
  return fits && wanted.every((segment, index) => ['*', '>', actual[index]].includes(segment));
}

/** Whether the user may read all topics and patterns that start with a prefix. @type {(prefix: string) => boolean} */
export function mayReadAll(prefix) {
  return scopes('read', 'topics').prefixes.some((it) => prefix.startsWith(it));
}

/**
 * Returns the readable patterns that match a topic and have subscriptions. One that matches `a.b` has its first wildcard
 * at the start or after `a.`, so the cost does not depend on the number of topics.
 * @type {(reader: Reader, topic: string) => Promise<{ names: string[], isPartial: boolean }>}
 */
export async function patternsOf(reader, topic) {
  if (isPattern(topic)) return { names: [], isPartial: false };

  const segments = topic.split('.');
  const stems = segments.map((_, index) => [...segments.slice(0, index), ''].join('.')).filter(mayReadAll);
  const filters = stems
    .slice(0, LISTED_SEGMENTS + 1)
    .flatMap((stem, index) =>
      ['*', '>'].map((it) => (index < LISTED_SEGMENTS ? { prefix: stem + it } : { prefix: stem, contains: it })),
    );

  /** @type {import('../../ui/listing.js').Page<{ name: string }>[]} */
  const pages = await Promise.all(filters.map((it) => scan(reader, 'v1/topics', { ...it, limit: 10 * PAGE_SIZE })));
  const names = new Set(pages.flatMap((page) => page.items.map((it) => it.name)));
  return { names: [...names].filter((it) => covers(it, topic)), isPartial: pages.some((it) => it.next_cursor) };
}
