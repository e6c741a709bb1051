// Loads and draws the list of one resource type: what needs attention first, within the names that the user may read.

import { scopes } from '../api/account.js';
import { pager, searchBox, tabs, toolbar } from './controls.js';
import { count } from './format.js';
import { NO_PROBLEMS, loadProblems, problemPanel } from './problems.js';
import { answer, heading, hint, objectLink, series } from './text.js';

/** @typedef {import('../api/http.js').Params} Params */
/**
 * @template Item
 * @typedef {{ items: Item[], next_cursor?: string | null, scanned?: number | null }} Page
 */
/** A count, which is a lower bound if `isPartial`. @typedef {{ count: number, isPartial: boolean }} Total */
/**
 * @template Item
 * @typedef {object} Listing
 * @property {string} family
 * @property {string | null} prefix The name prefix that is listed, or `null` if the user may not list any.
 * @property {Item[]} items
 * @property {Item[]} troubled The first objects that the `attention` filter selects, those with the worst problems
 *   first. On the first page, `items` starts with them.
 * @property {import('./problems.js').Problems} problems
 * @property {string | null | undefined} next The cursor of the next page.
 * @property {Total} total
 * @property {Total} attention
 */

export const PAGE_SIZE = 100;
/** The node examines a bounded number of objects per request. One load follows this many cursors to fill a page. */
const SCAN_REQUESTS = 5;
/** The lists of these resource types have no `attention` filter. */
const NEVER_TROUBLED = new Set(['rates']);

/**
 * Reads one page of a filtered list, continuing past requests that found too little.
 * @template Item
 * @param {Reader} reader
 * @param {string} path
 * @param {Params & { limit: number }} params
 * @returns {Promise<Page<Item>>}
 */
export async function scan(reader, path, params) {
  /** @type {Page<Item>} */
  let page = await reader.get(path, params);
  for (let sent = 1; page.next_cursor && page.items.length < params.limit && sent < SCAN_REQUESTS; sent += 1) {
    /** @type {Page<Item>} */
    const more = await reader.get(path, {
      ...params,
      limit: params.limit - page.items.length,
      cursor: page.next_cursor,
    });
    const scanned = (page.scanned ?? 0) + (more.scanned ?? 0);
    page = { ...page, items: [...page.items, ...more.items], next_cursor: more.next_cursor ?? null, scanned };
  }
  return page;
}

/** @type {(reader: Reader, path: string, params: Params) => Promise<Total>} */
async function countAll(reader, path, params) {
  /** @type {{ count: number, next_cursor?: string | null }} */
  const counted = await reader.get(path, { ...params, count_only: true });
  return { count: counted.count, isPartial: Boolean(counted.next_cursor) };
}

/**
 * Loads the page that the route's `prefix`, `contains`, `show` and `cursor` select.
 * @template {{ name?: string | null, id?: string }} Item
 * @param {Reader} reader
 * @param {Route} route
 * @param {string} family
 * @param {Params} [extra] Further parameters for the pages.
 * @returns {Promise<Listing<Item>>}
 */
export async function loadListing(reader, route, family, extra) {
  const none = { count: 0, isPartial: false };
  const prefix = route.params.get('prefix') ?? listable(family).prefixes[0] ?? null;
  if (prefix === null)
    return { family, prefix, items: [], troubled: [], problems: NO_PROBLEMS, next: null, total: none, attention: none };

  const path = `v1/${family}`;
  const filter = { prefix: prefix || null, contains: route.params.get('contains') };
  const [cursor, onlyTroubled] = [route.params.get('cursor'), route.params.get('show') === 'attention'];
  const paged = { ...filter, ...extra, limit: PAGE_SIZE };
  /** @type {Promise<Page<Item>>} */
  const troubledPage = NEVER_TROUBLED.has(family)
    ? Promise.resolve({ items: [] })
    : scan(reader, path, { ...paged, attention: true });
  /** @type {Promise<Page<Item>>} */
  const shownPage =
    onlyTroubled && !cursor ? troubledPage : scan(reader, path, { ...paged, attention: onlyTroubled, cursor });
  const [troubled, shown, total] = await Promise.all([troubledPage, shownPage, countAll(reader, path, filter)]);
  // Every object with a problem passes the filter, so a list that has none needs no further request.
  reader.dependsOnTime ||= !NEVER_TROUBLED.has(family);
  const mayHaveProblems = troubled.items.length > 0 || troubled.next_cursor;
  const problems = mayHaveProblems ? await loadProblems(reader, { family, prefix: filter.prefix }) : NO_PROBLEMS;
  /** @type {(item: Item) => number} */
  const rank = (item) => {
    const index = problems.items.findIndex((it) => it.name === (item.id ?? item.name));
    return index < 0 ? problems.items.length : index;
  };
  troubled.items.sort((a, b) => rank(a) - rank(b));
  const attention = troubled.next_cursor
    ? await countAll(reader, path, { ...filter, attention: true })
    : { count: troubled.items.length, isPartial: false };

  const first = cursor ? [] : troubled.items;
  const listed = new Set(first.map((item) => item.id ?? item.name));
  const items = [...first, ...shown.items.filter((item) => !listed.has(item.id ?? item.name))];
  return { family, prefix, items, troubled: troubled.items, problems, next: shown.next_cursor, total, attention };
}

/** The server filters the list of sessions itself. @type {(family: string) => { prefixes: string[], names: string[] }} */
function listable(family) {
  return family === 'sessions' ? { prefixes: [''], names: [] } : scopes('read', family);
}

/** Formats a total, such as `1,200` or `20,000+`. @type {(total: Total) => string} */
export function totalText(total) {
  return count(total.count) + (total.isPartial ? '+' : '');
}

/**
 * Draws the title and the sentence. The sentence covers only the listed prefix, so the title names that.
 * @type {(title: string, listing: { prefix: string | null }, ...sentence: View[]) => View}
 */
export function listingHeading(title, { prefix }, ...sentence) {
  return [heading(prefix ? `${title} matching ${prefix}*` : title), prefix !== null && answer(sentence)];
}

/**
 * Draws the filters, the table and the pager.
 * @template Item
 * @param {Listing<Item>} listing
 * @param {Route} route
 * @param {object} parts
 * @param {string | null} parts.attention The label of the filter for objects that need attention, such as `With waiters`.
 *   With `null`, there is no such filter.
 * @param {(items: Item[]) => View} parts.table
 * @param {(prefix: string) => View} parts.empty What to show if no object exists under the prefix.
 * @returns {View}
 */
export function listingView(listing, route, parts) {
  const { family, prefix, items, next } = listing;
  const { prefixes, names } = listable(family);
  const contains = route.params.get('contains');
  const byName =
    names.length > 0 &&
    hint(
      prefix === null ? 'You may read ' : 'You can also open ',
      series(
        names.map((it) => objectLink(family, it)),
        Infinity,
      ),
      '.',
    );
  if (prefix === null) return byName || hint(`You may not read any ${family}.`);

  const isFiltered = contains !== null || route.params.has('show') || route.params.has('cursor');
  const nothing = next ? 'Nothing matches among the objects searched so far.' : 'Nothing matches.';
  return [
    contains === null && problemPanel(listing.problems),
    toolbar(
      searchBox(route, 'contains', `Search ${family}`),
      parts.attention !== null &&
        tabs(route, 'show', 'Filter', [
          ['', `All (${totalText(listing.total)})`],
          ['attention', `${parts.attention} (${totalText(listing.attention)})`],
        ]),
      prefixes.length > 1 &&
        tabs(
          route,
          'prefix',
          'Name prefix',
          prefixes.map((it) => [it, `${it}*`]),
          prefix,
        ),
    ),
    items.length > 0 ? parts.table(items) : isFiltered ? hint(nothing) : parts.empty(prefix),
    pager(route, next, items.length < PAGE_SIZE ? 'Search further' : 'Next page'),
    byName,
  ];
}
