// The Sessions screens: what is released if this process dies, when, and who gets it next.

import { scopes } from '../api/account.js';
import { serverNow } from '../api/clock.js';
import { path } from '../api/http.js';
import { defineScreen } from '../live/visit.js';
import { href } from '../router.js';
import { empty } from '../ui/command.js';
import { h } from '../ui/dom.js';
import { count, durationMs } from '../ui/format.js';
import { listingHeading, listingView, loadListing, totalText } from '../ui/listing.js';
import { loadProblems, problemPanel } from '../ui/problems.js';
import { table } from '../ui/table.js';
import {
  age,
  answer,
  badge,
  facts,
  heading,
  hint,
  name,
  notice,
  objectLink,
  pairs,
  relativeTime,
  section,
  series,
} from '../ui/text.js';
import { loadHistory, recentEvents } from '../ui/timeline.js';
import { chainSection } from './claims/chain.js';
import { keyOf } from './claims/state.js';
import { affectsGraph, emptyGraph, followWaits } from './claims/wait-graph.js';
import { attachmentTables, lossSentence, readHeldObjects } from './sessions/attachments.js';

/** @typedef {Schemas['SessionBrief']} Brief */

const NAME_ORDER = new Intl.Collator('en-US', { numeric: true });

const list = defineScreen({
  /** @type {(reader: Reader, route: Route) => Promise<import('../ui/listing.js').Listing<Brief>>} */
  load: (reader, route) => loadListing(reader, route, 'sessions', { brief: true }),

  dependsOn: (family) => family === 'sessions',

  view: (listing, { route }) => [
    listingHeading(
      'Sessions',
      listing,
      listSentence(listing, route.params.has('contains')),
      !seesAll() && ' You may not read the sessions of all other users and tokens, so those are not listed.',
    ),
    listingView(listing, route, {
      attention: 'Suspect or stalled',
      empty: () =>
        empty('A session stands for a live process. This command opens one for five minutes:', {
          method: 'POST',
          path: 'v1/sessions',
          params: { ttl: '5m', name: 'worker-1' },
        }),
      // The API orders by ID. Sorting one page of several would suggest that the missing names do not exist.
      table: (items) => sessionTable(listing.next || route.params.has('cursor') ? items : byName(items)),
    }),
  ],
});

const detail = defineScreen({
  /** @type {() => import('./claims/rows.js').RowLimits} */
  local: () => ({ rowLimits: {} }),

  async load(reader, { path: [id = ''] }) {
    /** @type {[Schemas['Session'] | null, import('../ui/timeline.js').History, import('../ui/problems.js').Problems]} */
    const [session, history, problems] = await Promise.all([
      reader.findVisible(path`v1/sessions/${id}`),
      loadHistory(reader, { family: 'sessions', name: id }),
      loadProblems(reader, { family: 'sessions', name: id }),
    ]);
    const expires = session?.valid_for && new Date(serverNow() + durationMs(session.valid_for)).toISOString();
    const graph = emptyGraph();
    graph.sessions.set(id, session);
    const held = await readHeldObjects(reader, session?.holds ?? []);
    for (const [key, claims] of held) graph.objects.set(key, claims);
    await followWaits(reader, graph, [id]);
    return { id, session, expires, history, graph, problems };
  },

  dependsOn: (family, changed, _, { session, graph }) =>
    affectsGraph(graph, family, changed) ||
    (session?.waits ?? []).some((wait) => keyOf(wait) === keyOf({ family, name: changed ?? wait.name })),

  view({ id, session, expires, history, graph, problems }, context) {
    const title = heading(session?.name || id, { parents: [['Sessions', href(['sessions'])]] });
    const events = recentEvents(history, { family: 'sessions', name: id });
    if (!session) return [title, answer('This session has ended or never existed, or you may not read it.'), events];
    return [
      title,
      answer(lossSentence(session)),
      problemPanel(problems),
      stateNotice(session, expires),
      hint(
        `The session expires ${session.ttl} after its last renewal. That can take up to 3 s longer, and one more TTL if the cluster's leader changes.`,
      ),
      sessionFacts(session),
      attachmentTables(session, graph.objects, context),
      session.waits.length > 0 && chainSection(graph, [{ session: id }]),
      pairs(session.meta) && section('Metadata', pairs(session.meta)),
      events,
    ];
  },
});

/** @type {(route: Route) => import('../live/visit.js').AnyScreen} */
export function screenFor(route) {
  return route.path.length === 0 ? list : detail;
}

/** @type {() => boolean} */
function seesAll() {
  return scopes('read', 'sessions').prefixes.includes('');
}

/** @type {(session: Brief) => View} */
function sessionLink({ id, name: label }) {
  return objectLink('sessions', id, label || id);
}

/** @type {(session: Pick<Brief, 'state'>) => View} */
function stateBadge({ state }) {
  return badge(state === 'active' ? 'ok' : state === 'stalled' ? 'warn' : 'idle', state);
}

/** @type {(session: Pick<Brief, 'progress'>) => View} */
function progressText({ progress }) {
  return progress && [`${progress.percent} %`, progress.note && [' ', name(progress.note)]];
}

/** @type {(listing: import('../ui/listing.js').Listing<Brief>, isSearch: boolean) => View} */
function listSentence({ total, attention, troubled }, isSearch) {
  const noun = isSearch ? 'matching session' : 'session';
  if (total.count === 0 && !total.isPartial) return seesAll() ? `There are no ${noun}s.` : `You have no ${noun}s.`;
  const all = `${totalText(total)} ${noun}${total.count === 1 ? '' : 's'}`;
  if (troubled.length === 0)
    return `${all} ${total.count === 1 ? 'is' : 'are'} open. ${attention.isPartial ? 'Not all of them were checked.' : 'None is suspect or stalled.'}`;
  const examples = troubled.slice(0, 3).map(sessionLink);
  return [
    `${totalText(attention)} of ${all} ${attention.count === 1 ? 'is' : 'are'} suspect or stalled`,
    attention.count > examples.length ? ', including ' : ': ',
    series(examples),
    '.',
  ];
}

/** Sessions that need attention stay first, and unnamed ones come last. @type {(sessions: Brief[]) => Brief[]} */
function byName(sessions) {
  /** @type {(session: Brief) => number} */
  const rank = (it) => (it.state !== 'active' ? 0 : it.name ? 1 : 2);
  return sessions.toSorted((a, b) => rank(a) - rank(b) || NAME_ORDER.compare(a.name ?? '', b.name ?? ''));
}

/** @type {(sessions: Brief[]) => View} */
function sessionTable(sessions) {
  /** @type {(label: string, field: keyof Brief['counts']) => import('../ui/table.js').Column<Brief>} */
  const counted = (label, field) => ({
    label,
    kind: 'number',
    cell: ({ counts }) => counts[field] > 0 && count(counts[field]),
  });
  return table('Sessions', sessions, (it) => it.id, [
    { label: 'Session', cell: sessionLink },
    { label: 'State', kind: 'tight', cell: stateBadge },
    sessions.some((it) => it.owner && it.owner !== 'anonymous') && {
      label: 'Owner',
      cell: (it) => it.owner && name(it.owner),
    },
    sessions.some((it) => it.progress) && { label: 'Progress', cell: progressText },
    counted('Holds', 'holds'),
    counted('Waits', 'waits'),
    counted('Items', 'items'),
    counted('Keys', 'keys'),
    { label: 'TTL', kind: 'number', cell: (it) => it.ttl },
    { label: 'Age', kind: 'number', cell: (it) => it.created && age(it.created) },
  ]);
}

/**
 * Renewals are not in the change stream, so the time left is only known while they are missing.
 * @type {(session: Schemas['Session'], expires: string | undefined) => View}
 */
function stateNotice({ state, stalled_since: stalledSince }, expires) {
  const isDue = expires && Date.parse(expires) > serverNow() + 1000;
  return [
    state === 'suspect' &&
      notice(
        'warn',
        'This session has not been renewed for two thirds of its TTL. Unless it is renewed, it expires ',
        isDue ? relativeTime(expires) : 'at any moment',
        '.',
      ),
    stalledSince &&
      notice(
        'warn',
        'This session has reported no new progress for ',
        age(stalledSince),
        '. It keeps what it holds for as long as it is renewed.',
      ),
  ];
}

/** @type {(session: Schemas['Session']) => View} */
function sessionFacts(session) {
  return facts([
    ['State', stateBadge(session)],
    ['ID', h('code', null, session.id)],
    ['Owner', session.owner && session.owner !== 'anonymous' && name(session.owner)],
    ['Opened', session.created && relativeTime(session.created)],
    ['TTL', session.ttl],
    ['Lock delay', session.lock_delay],
    ['Stalls after', session.stall_after],
    ['Progress', progressText(session)],
  ]);
}
