// Loads and draws the retained changes of one key, newest first.

import { pager } from '../../ui/controls.js';
import { h } from '../../ui/dom.js';
import { bytes } from '../../ui/format.js';
import { table } from '../../ui/table.js';
import { hint, name, relativeTime, section, timeOfDay } from '../../ui/text.js';
import { historyStart, loadHistory } from '../../ui/timeline.js';
import { sizeOf } from '../../ui/value.js';
import { keyHref, toText } from './address.js';

/** @typedef {Pick<Schemas['HistoryEvent'], 'revision' | 'time' | 'op' | 'size' | 'principal' | 'cause'>} Change */
/** `limits` says what the history cannot show. @typedef {{ changes: Change[], next?: string | null, limits: string }} KeyHistory */

const PAGE_SIZE = 20;

/** @type {(reader: Reader, key: Uint8Array, cursor: string | null) => Promise<KeyHistory>} */
export async function loadKeyHistory(reader, key, cursor) {
  const text = toText(key);
  if (text !== null) {
    const page = await loadHistory(reader, { family: 'kv', name: text, cursor }, PAGE_SIZE);
    return {
      changes: page.items,
      next: page.next_cursor,
      limits: `${historyStart(page)} Earlier changes are not kept.`,
    };
  }
  // The list of events selects only names that are text.
  /** @type {Schemas['KvHistory'] | null} */
  const page = await reader.find('v1/kv', { key, history: true, limit: PAGE_SIZE, cursor });
  const changes = (page?.items ?? []).map(({ revision, time, entry }) =>
    entry ? { revision, time, op: 'put', size: sizeOf(entry) } : { revision, time, op: 'delete' },
  );
  const limits = page
    ? `The cluster's history begins at revision ${page.compact_revision + 1}. Authors are not shown for a key that is not UTF-8.`
    : '';
  return { changes: changes.reverse(), next: page?.next_cursor, limits };
}

/** Says when and by whom a change was made, as in ` 5 min ago by user:ann`. @type {(change: Change | undefined) => View} */
export function whenAndWho(change) {
  if (!change) return null;
  return [
    ' ',
    relativeTime(change.time),
    change.principal && [' by ', name(change.principal)],
    endedSession(change) && ', when its session ended',
  ];
}

/** @type {(change: Change) => boolean} */
function endedSession({ op, cause }) {
  return op === 'delete' && ['session_expired', 'session_closed', 'broken'].includes(cause ?? '');
}

/** @type {(key: Uint8Array, history: KeyHistory, route: Route, shown?: number) => View} */
export function historySection(key, { changes, next, limits }, route, shown) {
  /** @type {(change: Change) => View} */
  const link = ({ revision }) =>
    h(
      'a',
      {
        href: keyHref(key, { revision, cursor: route.params.get('cursor') }),
        'aria-current': revision === shown && 'true',
      },
      revision,
    );
  return section(
    'History',
    changes.length > 0 &&
      table('Changes', changes, (it) => `${it.revision} ${it.op}`, [
        { label: 'Revision', kind: 'tight', cell: link },
        { label: 'Time', kind: 'tight', cell: (it) => timeOfDay(it.time) },
        {
          label: 'Change',
          cell: (it) => (endedSession(it) ? 'deleted with its session' : it.op === 'delete' ? 'deleted' : 'written'),
        },
        changes.some((it) => it.principal) && { label: 'Author', cell: (it) => it.principal && name(it.principal) },
        {
          label: 'Size',
          kind: 'number',
          cell: (it) => it.op !== 'delete' && typeof it.size === 'number' && bytes(it.size),
        },
      ]),
    pager(route, next, 'Older changes'),
    hint(changes.length === 0 && 'No change to this key is retained. ', limits),
  );
}
