// Maps the address to a route, such as `#/locks/deploy?contains=x`. A fragment works behind any path prefix.

import { query } from './api/http.js';

/**
 * @typedef {object} Route
 * @property {string} section The first segment, such as `locks`.
 * @property {string[]} path The remaining segments, decoded.
 * @property {URLSearchParams} params
 */
/** @typedef {import('./api/http.js').Params} Params */

/** The resource types that have a screen, with their labels. */
export const SCREEN_LABELS = new Map([
  ['locks', 'Locks'],
  ['semaphores', 'Semaphores'],
  ['elections', 'Elections'],
  ['queues', 'Queues'],
  ['schedules', 'Schedules'],
  ['rates', 'Rate limits'],
  ['services', 'Services'],
  ['kv', 'Keys'],
  ['topics', 'Topics'],
  ['sessions', 'Sessions'],
]);

/** @type {(hash: string) => Route} */
export function parseRoute(hash) {
  const [, where = '', search = ''] = /^#?\/?([^?]*)\??(.*)$/s.exec(hash) ?? [];
  const [section = '', ...path] = where.split('/').filter(Boolean).map(decode);
  return { section, path, params: new URLSearchParams(search) };
}

/** A name typed with a bare `%` is taken literally. @type {(segment: string) => string} */
function decode(segment) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

/**
 * Returns the address of a screen, as in `href(['locks', name])`.
 * @type {(segments: (string | number)[], params?: Params) => string}
 */
export function href(segments, params) {
  return `#/${segments.map(encodeURIComponent).join('/')}${query(params)}`;
}

/**
 * Returns the route's address with some parameters replaced or, if they are empty, removed. It leads to the first page
 * unless `changes` has a cursor.
 * @type {(route: Route, changes: Params) => string}
 */
export function hrefWith(route, changes) {
  const params = Object.entries({ ...Object.fromEntries(route.params), cursor: null, ...changes });
  return href([route.section, ...route.path], Object.fromEntries(params.filter(([, value]) => value !== '')));
}

/**
 * Changes parameters of the current address without adding to the browser's history.
 * @type {(changes: Params) => void}
 */
export function setParams(changes) {
  location.replace(hrefWith(parseRoute(location.hash), changes));
}

/**
 * Returns the address of an object, or `null` if its resource type has no screen.
 * @type {(family: string, name: string) => string | null}
 */
export function objectHref(family, name) {
  if (family === 'kv') return href(['keys', name]);
  return SCREEN_LABELS.has(family) ? href([family, name]) : null;
}
