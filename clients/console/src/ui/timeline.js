// Loads and draws past events, newest first.

import { href, objectHref } from '../router.js';
import { h } from './dom.js';
import { bytes, clockTime } from './format.js';
import { scan } from './listing.js';
import { table } from './table.js';
import { badge, hint, name, objectLink, ownerLink, prose, section, timeOfDay } from './text.js';

/** @typedef {Schemas['HistoryEvent']} PastEvent */
/** @typedef {import('./listing.js').Page<PastEvent> & { since?: string | null }} History */

const RECENT_EVENTS = 10;
/** In the events of these resource types, `token` is not a fencing token. */
const HAS_GENERATIONS = new Set(['services', 'barriers']);
/** Operations, causes and statuses that usually mean that something went wrong. */
const TROUBLE = new Set([
  'broken',
  'expired',
  'session_expired',
  'suspect',
  'stalled',
  'overdue',
  'ejected',
  'critical',
  'dead_lettered',
  'nacked',
  'timed_out',
  'failed',
  'missed',
]);

/**
 * @param {Reader} reader
 * @param {import('../api/http.js').Params} filter The parameters of `/v1/history`, such as `family` and `name`.
 * @param {number} [limit]
 * @returns {Promise<History>}
 */
export function loadHistory(reader, filter, limit = RECENT_EVENTS) {
  return scan(reader, 'v1/history', { ...filter, limit });
}

/**
 * The section of an object's screen that shows its last events.
 * @type {(history: History, filter: { family: string, name: string, item?: string }) => View}
 */
export function recentEvents(history, filter) {
  return section(
    'Recent events',
    history.items.length > 0 && eventTable(history.items, false),
    hint(
      history.items.length === 0 && 'There are no recent events. ',
      historyStart(history),
      ' ',
      h('a', { href: href(['events'], filter) }, 'Open the timeline'),
    ),
  );
}

/** Says how far back events are known. @type {(history: History) => string} */
export function historyStart({ since }) {
  return since ? `The cluster's history begins at ${clockTime(since)}.` : "The cluster's history is empty.";
}

/** @type {(events: PastEvent[], showsObjects: boolean) => View} */
export function eventTable(events, showsObjects) {
  const objectName = (/** @type {PastEvent} */ event) => event.name ?? event.key ?? '';
  /** @type {(event: PastEvent) => string} */
  const key = (event) =>
    JSON.stringify([event.revision, event.family, objectName(event), event.op, event.item, event.session]);
  return table('Events', events, key, [
    { label: 'Time', kind: 'tight', cell: ({ time }) => timeOfDay(time) },
    showsObjects && { label: 'Type', kind: 'tight', cell: (event) => event.family },
    showsObjects && { label: 'Object', cell: objectCell },
    { label: 'Event', kind: 'tight', cell: (event) => word(event.op) },
    { label: 'Details', kind: 'wide', cell: (event) => details(event, showsObjects ? 200 : Infinity) },
    events.some((event) => event.principal) && {
      label: 'Author',
      cell: (event) => event.principal && name(event.principal),
    },
    { label: 'Revision', kind: 'number', cell: (event) => event.revision },
  ]);
}

/** @type {(event: PastEvent) => View} */
function objectCell({ family, name: objectName, key, key_base64: binaryKey, owner }) {
  const text = objectName ?? key;
  if (!text) return binaryKey && name(`base64:${binaryKey}`);
  if (objectHref(family, text) === null) return h('a', { href: href(['events'], { family, name: text }) }, name(text));
  return objectLink(family, text, (family === 'sessions' && owner) || text);
}

/** @type {(text: string) => View} */
function word(text) {
  const label = text.replaceAll('_', ' ');
  return TROUBLE.has(text) ? badge('warn', label) : label;
}

/** @type {(event: PastEvent, reasonLimit: number) => View} */
function details(event, reasonLimit) {
  const parts = [
    event.item &&
      (event.origin ? h('a', { href: href(['queues', event.name ?? '', event.item]) }, event.item) : name(event.item)),
    // An instance's ID identifies it better than the ID of its session.
    event.family !== 'sessions' && (event.family !== 'services' || event.owner) && ownerLink(event),
    event.status && word(event.status),
    event.cause !== event.op && event.cause && word(event.cause),
    event.reason && ['“', prose(event.reason, reasonLimit), '”'],
    event.origin?.topic && ['from topic ', name(event.origin.topic), ` #${event.origin.seq}`],
    event.origin?.id && ['formerly ', name(event.origin.id), ' in ', name(event.origin.queue ?? '')],
    event.origin?.group && ['group ', name(event.origin.group)],
    event.origin?.dedup_id && ['deduplication ID ', name(event.origin.dedup_id)],
    event.token && `${HAS_GENERATIONS.has(event.family) ? 'generation' : 'token'} ${event.token}`,
    typeof event.size === 'number' && bytes(event.size),
  ];
  return parts.filter(Boolean).map((part, index) => [index > 0 && h('span.muted', null, ' · '), part]);
}
