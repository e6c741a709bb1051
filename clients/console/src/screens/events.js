// The Events screen: a filtered live feed, which is an object's timeline if the filter names one.

import { account, may } from '../api/account.js';
import { ApiError } from '../api/http.js';
import { defineScreen } from '../live/visit.js';
import { SCREEN_LABELS, href } from '../router.js';
import { empty } from '../ui/command.js';
import { menu, pager, searchBox, toolbar } from '../ui/controls.js';
import { parseClockTime } from '../ui/format.js';
import { PAGE_SIZE } from '../ui/listing.js';
import { answer, heading, hint, objectLink, relativeTime } from '../ui/text.js';
import { eventTable, historyStart, loadHistory } from '../ui/timeline.js';

const FAMILIES = [...SCREEN_LABELS.keys(), 'barriers', 'latches', 'counters', 'groups', 'fences'];
/** The resource types whose name is not the plural of their noun with an `s`. */
const NOUNS = new Map([
  ['kv', 'key'],
  ['rates', 'rate limit'],
  ['latches', 'latch'],
]);
const FILTERS = ['family', 'name', 'item', 'prefix', 'op', 'principal', 'until', 'cursor'];
const REJECTIONS = new Map([
  [400, 'This filter is not valid.'],
  [403, 'You may not read these events.'],
  [410, 'The history does not reach back to that time.'],
]);

const feed = defineScreen({
  /** @type {(reader: Reader, route: Route) => Promise<import('../ui/timeline.js').History & { rejection?: ApiError }>} */
  async load(reader, { params }) {
    try {
      const filter = Object.fromEntries(FILTERS.map((it) => [it, params.get(it)]));
      const until = params.get('until');
      return await loadHistory(reader, { ...filter, until: until && parseClockTime(until) }, PAGE_SIZE);
    } catch (error) {
      // A half-typed filter is often rejected, and its field has to stay on the page.
      if (!(error instanceof ApiError) || !REJECTIONS.has(error.status) || params.has('cursor')) throw error;
      return { items: [], rejection: error };
    }
  },

  dependsOn(family, changed, { params }, { rejection }) {
    if (rejection || params.has('until')) return false;
    if (params.has('cursor') || !(params.get('family')?.split(',').includes(family) ?? true)) return false;
    return (
      changed === null ||
      (changed === (params.get('name') ?? changed) && changed.startsWith(params.get('prefix') ?? ''))
    );
  },

  view(history, { route }) {
    const isFiltered = FILTERS.some((it) => route.params.has(it));
    const object = route.params.get('name');
    return [
      object === null
        ? heading('Events')
        : heading(`Timeline of ${object}`, { parents: [['Events', href(['events'])]] }),
      history.rejection ? answer(REJECTIONS.get(history.rejection.status)) : summary(history, route),
      toolbar(
        familyMenu(route),
        object === null
          ? searchBox(route, 'prefix', 'Name starts with')
          : searchBox(route, 'item', 'ID, group or deduplication ID'),
        searchBox(route, 'op', 'Event, such as broken'),
        searchBox(route, 'until', 'Until, such as 03:12'),
        (account.me?.closed || route.params.has('principal')) &&
          searchBox(route, 'principal', 'Author, such as user:ann'),
      ),
      history.items.length > 0 && eventTable(history.items, object === null || !route.params.has('family')),
      history.items.length === 0 &&
        !isFiltered &&
        empty('Every change appears here. For example, write a key:', {
          method: 'PUT',
          path: 'v1/kv/app/color',
          body: 'blue',
        }),
      pager(route, history.next_cursor, 'Older events'),
      hint(
        history.rejection?.message.replace(/,(?=\S)/g, ', ') ?? `${historyStart(history)} Earlier events are not kept.`,
      ),
    ];
  },
});

/** @type {() => import('../live/visit.js').AnyScreen} */
export function screenFor() {
  return feed;
}

/** @type {(history: import('../ui/timeline.js').History, route: Route) => View} */
function summary({ items: [latest], next_cursor: next }, { params }) {
  if (!latest) return answer(next ? 'No event matches among those searched so far.' : 'No recent event matches.');
  const object = latest.name ?? latest.key ?? '';
  const link = objectLink(latest.family, object, (latest.family === 'sessions' && latest.owner) || object);
  return answer(
    params.has('cursor') || params.has('until') ? 'This page starts with a change to ' : 'The latest change was to ',
    `the ${NOUNS.get(latest.family) ?? latest.family.replace(/s$/, '')} `,
    link,
    ', ',
    relativeTime(latest.time),
    '.',
  );
}

/** @type {(route: Route) => View} */
function familyMenu(route) {
  const readable = FAMILIES.filter((it) => it === 'sessions' || may('read', it));
  const families = new Set(['', ...readable, route.params.get('family') ?? '']);
  return menu(
    route,
    'family',
    'Resource type',
    [...families].map((it) => [it, it || 'All types']),
  );
}
