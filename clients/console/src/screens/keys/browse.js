// The screen that lists one folder of keys, or searches below it. It reads a page at a time, and never counts.

import { may, scopes } from '../../api/account.js';
import { defineScreen } from '../../live/visit.js';
import { href } from '../../router.js';
import { empty } from '../../ui/command.js';
import { pager, searchBox, toolbar } from '../../ui/controls.js';
import { h } from '../../ui/dom.js';
import { bytes, count, plural } from '../../ui/format.js';
import { PAGE_SIZE, scan } from '../../ui/listing.js';
import { table } from '../../ui/table.js';
import { answer, button, heading, hint, name, objectLink, relativeTime, series } from '../../ui/text.js';
import { SLASH, folderHref, fromWire, keyHeading, keyHref, labelOf, prefixOf, toBytes, toText } from './address.js';

/** @typedef {{ isFolder?: boolean, key: Uint8Array, address: string, label?: string, entry?: Schemas['Entry'] }} Row */
/**
 * @typedef {object} Folder
 * @property {Uint8Array} prefix
 * @property {Row[]} rows
 * @property {boolean} [isRestricted] Whether the user may not list the prefix, so that the rows are their permissions.
 * @property {string | null} [next]
 * @property {number | null} [scanned] The number of keys that a search examined.
 */

/** A search that examines more keys than this is repeated only on request. */
const LIVE_SEARCH_KEYS = 2000;

export const browseScreen = defineScreen({
  /** @type {(reader: Reader, route: Route) => Promise<Folder>} */
  async load(reader, route) {
    const { params } = route;
    const [prefix, isRange] = [startingPrefix(route), params.has('start') || params.has('end')];
    const isListable = scopes('read', 'kv').prefixes.some((it) => labelOf(prefix).startsWith(it));
    if (!isRange && !isListable) return { prefix, rows: permittedRows(labelOf(prefix)), isRestricted: true };

    const selection = isRange ? { start: params.get('start'), end: params.get('end') } : { prefix };
    const paged = { ...selection, keys_only: true, limit: PAGE_SIZE, cursor: params.get('cursor') };
    const contains = params.get('contains');
    /** @type {import('../../ui/listing.js').Page<Schemas['Entry']> & Pick<Schemas['KvList'], 'prefixes'>} */
    const page = await (contains
      ? scan(reader, 'v1/kv', { ...paged, contains })
      : reader.get('v1/kv', { ...paged, delimiter: !isRange && '/' }));
    const folders = (page.prefixes ?? []).map((it) => folderRow(fromWire(it.prefix, it.prefix_base64)));
    const keys = page.items.map((entry) => keyRow(fromWire(entry.key, entry.key_base64), entry));
    return { prefix, rows: [...folders, ...keys], next: page.next_cursor, scanned: page.scanned };
  },

  dependsOn(family, changed, { params }, folder) {
    if (family !== 'kv' || folder.isRestricted || params.has('cursor') || isCostly(folder)) return false;
    return changed === null || changed.startsWith(toText(folder.prefix) ?? '');
  },

  view(folder, { route, reload }) {
    const { prefix, rows, next, isRestricted } = folder;
    const [text, contains] = [toText(prefix), route.params.get('contains')];
    const start = writablePrefix(text ?? '');
    const create = start !== null && button('New key', () => location.assign(href(['keys'], { new: start })));
    const versions = !isRestricted && button('Versions', () => location.assign(folderHref(prefix, { versions: true })));
    const actions = [versions, create];
    const example = `${start}${start ? '' : 'config/'}color`;
    const isEmpty =
      rows.length === 0 && !isRestricted && !['contains', 'cursor', 'start', 'end'].some((it) => route.params.has(it));
    return [
      prefix.length > 0 ? keyHeading(prefix, actions) : heading('Keys', { actions }),
      answer(
        isRestricted
          ? restrictedSentence(folder)
          : contains
            ? searchSentence(folder, contains, route)
            : folderSentence(folder, route),
      ),
      toolbar(
        !isRestricted &&
          searchBox(route, 'contains', prefix.length > 0 ? 'Search key names below here' : 'Search key names'),
        jumpForm(text ?? ''),
      ),
      rows.length > 0 && rowTable(rows, prefix.lastIndexOf(SLASH) + 1),
      isEmpty &&
        text !== null &&
        start !== null &&
        empty('Write a key:', { method: 'PUT', path: 'v1/kv', params: { key: example }, body: 'blue' }),
      pager(route, next, contains && rows.length < PAGE_SIZE ? 'Search further' : 'Next page'),
      isCostly(folder) &&
        hint('A search of this many keys does not update live. ', button('Search again', reload, 'quiet')),
    ];
  },
});

/** A user who may read just one prefix starts in it. @type {(route: Route) => Uint8Array} */
function startingPrefix(route) {
  const { prefixes, names, ranges } = scopes('read', 'kv');
  const hasOneScope = prefixes.length === 1 && names.length + ranges.length === 0;
  return hasOneScope && !route.params.has('prefix') ? toBytes(prefixes[0]) : prefixOf(route);
}

/** Returns how the name of a new key starts, or `null` if the user may not write below the prefix. @type {(prefix: string) => string | null} */
function writablePrefix(prefix) {
  return may('write', 'kv', prefix)
    ? prefix
    : (scopes('write', 'kv').prefixes.find((it) => it.startsWith(prefix)) ?? null);
}

/** @type {(folder: Folder) => boolean} */
function isCostly({ scanned }) {
  return (scanned ?? 0) > LIVE_SEARCH_KEYS;
}

/** @type {(key: Uint8Array, entry?: Schemas['Entry']) => Row} */
function keyRow(key, entry) {
  return { key, address: keyHref(key), entry };
}

/** @type {(key: Uint8Array) => Row} */
function folderRow(key) {
  return { isFolder: true, key, address: folderHref(key) };
}

/** @type {(prefix: string) => Row[]} */
function permittedRows(prefix) {
  const { prefixes, names, ranges } = scopes('read', 'kv');
  const isBelow = (/** @type {string} */ text) => text.startsWith(prefix);
  /** @type {(range: { start: string, end?: string }) => Row} */
  const rangeRow = ({ start, end }) => ({
    key: toBytes(start),
    address: href(['keys'], { start, end }),
    label: rangeText(start, end),
  });
  return [
    ...prefixes.filter(isBelow).map((it) => folderRow(toBytes(it))),
    ...ranges
      .filter(({ start, end }) => isBelow(start) || (start < prefix && (end === undefined || prefix < end)))
      .map(rangeRow),
    ...names.filter(isBelow).map((it) => keyRow(toBytes(it))),
  ];
}

/** @type {(start: string | null, end?: string | null) => string} */
function rangeText(start, end) {
  return `from ${start || 'the first key'} ${end ? `up to ${end}` : 'to the last key'}`;
}

/** @type {(folder: Folder) => View} */
function restrictedSentence({ prefix, rows }) {
  const below = prefix.length > 0 && [' that start with ', name(labelOf(prefix))];
  return rows.length > 0 ? ['You may read these keys', below, '.'] : ['You may not read any keys', below, '.'];
}

/** @type {(folder: Folder, route: Route) => View} */
function folderSentence({ prefix, rows, next }, { params }) {
  const folders = rows.filter((row) => row.isFolder).length;
  const keys = rows.length - folders;
  const contents = series([folders > 0 && plural(folders, 'folder'), keys > 0 && plural(keys, 'key')].filter(Boolean));
  const isRange = params.has('start') || params.has('end');
  const subject = isRange
    ? ['The range ', name(rangeText(params.get('start'), params.get('end')))]
    : prefix.length === 0
      ? 'The top level'
      : [prefix.at(-1) !== SLASH && 'The prefix ', name(labelOf(prefix))];
  if (next || params.has('cursor'))
    return [
      subject,
      ' has more entries than fit on one page.',
      rows.length > 0 && [' This page shows ', contents, '.'],
    ];
  if (rows.length > 0) return [subject, ' has ', contents, '.'];
  return prefix.length === 0 && !isRange ? 'There are no keys.' : [subject, ' has no keys.'];
}

/** @type {(folder: Folder, contains: string, route: Route) => View} */
function searchSentence({ prefix, rows, next, scanned }, contains, { params }) {
  const found =
    rows.length === 0 ? 'No key name contains “' : `${plural(rows.length, 'key name contains', 'key names contain')} “`;
  const isLater = params.has('cursor');
  const extent = (next || isLater) && ` among the ${isLater ? 'next' : 'first'} ${plural(scanned ?? 0, 'key')}`;
  return [
    found,
    name(contains),
    '”',
    extent,
    prefix.length > 0 && [' under ', name(labelOf(prefix))],
    '.',
    next && ' There are more keys to search.',
  ];
}

/** @type {(prefix: string) => View} */
function jumpForm(prefix) {
  /** @type {(event: SubmitEvent & { currentTarget: HTMLFormElement }) => void} */
  const onsubmit = (event) => {
    event.preventDefault();
    location.assign(folderHref(toBytes(event.currentTarget.querySelector('input')?.value ?? '')));
  };
  const field = {
    value: prefix,
    placeholder: 'Prefix',
    'aria-label': 'Prefix',
    autocapitalize: 'none',
    autocomplete: 'off',
    spellcheck: 'false',
  };
  return h('form.jump', { onsubmit }, h('input', field), h('button', { type: 'submit' }, 'Jump to prefix'));
}

/** The first `shared` bytes of each name are in the heading. @type {(rows: Row[], shared: number) => View} */
function rowTable(rows, shared) {
  /** @type {(row: Row) => View} */
  const link = ({ key, address, label }) =>
    h(
      'a',
      { href: address, onclick: () => scrollTo(0, 0) },
      name(label ?? labelOf(key.length > shared ? key.subarray(shared) : key), 160),
    );
  const hasEntries = rows.some((row) => row.entry);
  return table('Keys', rows, (row) => row.address, [
    { label: 'Name', kind: 'wide', cell: link },
    rows.some((row) => row.entry?.session) && {
      label: 'Session',
      kind: 'tight',
      cell: ({ entry }) => entry?.session && objectLink('sessions', entry.session),
    },
    rows.some((row) => row.entry?.expires_at) && {
      label: 'Expires',
      kind: 'tight',
      cell: ({ entry }) => entry?.expires_at && relativeTime(entry.expires_at),
    },
    hasEntries && {
      label: 'Size',
      kind: 'number',
      cell: ({ entry }) => entry?.size !== undefined && bytes(entry.size),
    },
    hasEntries && { label: 'Version', kind: 'number', cell: ({ entry }) => entry && count(entry.version) },
    hasEntries && { label: 'Revision', kind: 'number', cell: ({ entry }) => entry?.mod_revision },
  ]);
}
