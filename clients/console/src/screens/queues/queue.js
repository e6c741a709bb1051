// The screen of one queue: what holds it up, its throughput, and a search of its messages and dead letters.

import { may } from '../../api/account.js';
import { steadyNow } from '../../api/clock.js';
import { defineScreen } from '../../live/visit.js';
import { href, hrefWith } from '../../router.js';
import { activityCharts } from '../../ui/activity/charts.js';
import { Recording } from '../../ui/activity/recording.js';
import { empty } from '../../ui/command.js';
import { menu, pager, searchBox, tabs, toolbar } from '../../ui/controls.js';
import { h } from '../../ui/dom.js';
import { bytes, clockTime, count, duration, perSecond, plural } from '../../ui/format.js';
import { loadProblems, problemPanel } from '../../ui/problems.js';
import { actionButton } from '../../ui/result.js';
import { age, answer, facts, heading, hint, name, objectLink, ownerLink, section, series } from '../../ui/text.js';
import { loadHistory, recentEvents } from '../../ui/timeline.js';
import { setPaused } from './actions.js';
import { FIGURES, readingOf } from './activity.js';
import { backlogBar, backlogSize } from './backlog.js';
import { bulkButton, selectorOf } from './bulk.js';
import { deadSentence, diagnose } from './diagnosis.js';
import { sendRequest } from './list.js';
import { WAITS, messageLink, messageTable } from './message-table.js';
import { busyConsumers, countGroups, largestGroups, readDeliveries, readSources, sourceSection } from './neighbors.js';
import { findMessages, hasReadableDeadLetters, isDeadLetterName, isMessageId, mayAffect, readQueue } from './reads.js';
import { release } from './release.js';
import { sendMessage } from './send.js';

/** @typedef {import('./reads.js').Messages} Messages */
/** @typedef {import('./reads.js').Queue} Queue */
/** @typedef {import('./reads.js').QueueState} QueueState */
/** @typedef {import('./message-table.js').Context} Context */

/** One request can retry up to 50 messages, so a page must not have more. */
const PAGE_SIZE = 50;
/** The number of dead letters that are shown above the other messages. */
const FIRST_DEAD_LETTERS = 5;
const PREVIEW_BYTES = 256;
const STATES = /** @type {const} */ ([
  ['ready', 'Ready'],
  ['in_flight', 'In flight'],
  ['delayed', 'Delayed'],
  ['blocked', 'Blocked'],
  ['held', 'Held'],
]);

export const queueScreen = defineScreen({
  /** @type {() => import('./message-table.js').Selection & { recording: Recording }} */
  local: () => ({ selected: new Set(), recording: new Recording() }),

  async load(reader, { path: [queueName], params }, local) {
    const [queueState, problems, sources] = await Promise.all([
      readQueue(reader, queueName),
      loadProblems(reader, { family: 'queues', name: queueName }),
      readSources(reader, queueName),
    ]);
    const state = { ...queueState, problems };
    const reading = readingOf(state.queue);
    const [id, shown, cursor] = ['id', 'state', 'cursor'].map((it) => params.get(it));
    const canMatch = !id || isMessageId(id);

    const selector = selectorOf(params);
    const page = { ...selector, id, cursor, limit: PAGE_SIZE, preview: PREVIEW_BYTES };
    const letterPage =
      shown === 'dead' ? page : showsDeadLetters(params) && { ...page, state: 'dead', limit: FIRST_DEAD_LETTERS };
    // Only its events can tell what became of a job that has finished.
    const job = { family: 'queues', name: queueName, item: selector.dedup_id ?? selector.group };
    const [messages, letters, deliveries, groups, history] = await Promise.all([
      canMatch && state.queue && shown !== 'dead' ? findMessages(reader, queueName, page) : null,
      canMatch && letterPage && hasReadableDeadLetters(state) ? findMessages(reader, queueName, letterPage) : null,
      readDeliveries(reader, state),
      countGroups(reader, state),
      job.item ? loadHistory(reader, job) : null,
    ]);

    if (!reader.stale) local.recording.add(reading);
    return { ...state, messages, letters, deliveries, sources, groups, job, history };
  },

  dependsOn: (family, changed, _, state) => mayAffect(state, family, changed),

  view(data, context) {
    const { queueName, queue, dead, isDeadUnknown, deadName, problems, messages, letters } = data;
    const { route, local } = context;
    local.recording.tick(context.freshness, steadyNow());

    const [main, ...others] = queue ? diagnose(queue) : [];
    const absence =
      dead > 0 ? 'is empty.' : 'does not exist. A queue that was never configured exists only while it is in use.';
    const shown = route.params.get('state');
    return [
      heading(queueName, { parents: [['Queues', href(['queues'])]], actions: buttons(data) }),
      answer(
        name(queueName),
        ' ',
        main?.sentence ?? absence,
        dead > 0 && [' ', deadSentence(data)],
        isDeadUnknown && [' You may not read its dead letters in ', name(deadName ?? ''), '.'],
      ),
      h(
        'p.findings',
        null,
        others.map(({ sentence }) => ['It ', sentence, ' ']),
      ),
      problemPanel(problems),
      queue && throughput(queue, local.recording),
      activityCharts(local.recording, FIGURES, context.redraw),
      busyConsumers(data, data.deliveries),
      sourceSection(data.sources),
      data.groups && largestGroups(queueName, data.groups),
      filters(data, route),
      (shown === 'dead' || (dead > 0 && showsDeadLetters(route.params))) && deadSection(data, letters, context),
      shown !== 'dead' && messageSection(data, messages, context),
      data.history && recentEvents(data.history, data.job),
      queue && settings(queue),
      queue && flowControl(queue),
    ];
  },
});

/** @type {(state: QueueState) => View} */
function buttons({ queueName, queue }) {
  const mayWrite = may('write', 'queues', queueName);
  const { barrier, paused: isPaused } = queue?.config ?? {};
  const filling = queue?.filling;
  return [
    mayWrite &&
      barrier &&
      filling &&
      filling.items > 0 &&
      actionButton('Release now', () => release(queueName, barrier, filling), { class: 'danger' }),
    mayWrite && actionButton('Send message', () => sendMessage(queueName, queue)),
    queue &&
      may('configure', 'queues', queueName) &&
      actionButton(isPaused ? 'Resume' : 'Pause', () => setPaused(queueName, !isPaused)),
  ];
}

/** @type {(queue: Queue, recording: Recording) => View} */
function throughput(queue, recording) {
  const { totals, dropped, oldest, bytes: size, consumers = [], waiting, configured } = queue;
  /** @type {[string, View][]} */
  const sums = FIGURES.totals.map(([total, label]) => {
    const current = recording.rate(total);
    return [
      label,
      totals && [count(totals[total]), current && h('span.muted', null, ` · ${perSecond(current.perSecond)}`)],
    ];
  });
  const named = consumers
    .filter((it) => it.owner)
    .slice(0, 3)
    .map(ownerLink);
  const span = recording.rate('sent')?.span;
  return [
    facts([
      ['Backlog', backlogSize(queue) > 0 && backlogBar(queue, backlogSize(queue))],
      ...sums,
      ['Dropped', dropped && count(dropped)],
      ['Oldest message', oldest && age(oldest)],
      ['Size', bytes(size)],
      [
        'Idle consumers',
        named.length > 0
          ? series([...named, ...(waiting > named.length ? [`${count(waiting - named.length)} more`] : [])])
          : count(waiting),
      ],
    ]),
    totals &&
      hint(
        `Totals count from ${totals.since ? clockTime(totals.since) : 'the next message'}`,
        !configured && ', and restart whenever this unconfigured queue is unused',
        span ? `. Rates are averages of the last ${duration(span)}.` : '.',
      ),
  ];
}

/** @type {(state: QueueState, route: Route) => View} */
function filters({ queueName, queue, deadName, dead, isDeadUnknown }, route) {
  const [id, shown] = [route.params.get('id'), route.params.get('state')];
  const states = STATES.filter(
    ([state]) =>
      state === shown || (state === 'held' ? queue?.config.barrier : state !== 'blocked' || !queue?.config.barrier),
  );
  /** @type {[string, string][]} */
  const choices = states.map(([state, label]) => [state, `${label} (${count(queue?.[state] ?? 0)})`]);
  if (deadName !== null) choices.push(['dead', `Dead letters (${isDeadUnknown ? 'not permitted' : count(dead)})`]);
  return [
    h(
      'div.message-filters.toolbar',
      null,
      searchBox(route, 'contains', 'Search text or trace ID'),
      searchBox(route, 'group', 'Group'),
      searchBox(route, 'dedup_id', 'Deduplication ID'),
      searchBox(route, 'id', 'Message ID'),
      menu(route, 'waiting_for', 'Waiting for', [['', 'Waiting for anything'], ...WAITS]),
    ),
    toolbar(tabs(route, 'state', 'State', [['', 'All'], ...choices])),
    id &&
      hint(
        isMessageId(id)
          ? ['See what happened to message ', messageLink(queueName, id), '.']
          : 'A message ID looks like 812-0. To find an ID that a producer chose, use the other fields.',
      ),
  ];
}

/** @type {(route: Route) => boolean} */
function isSearch({ params }) {
  return ['contains', 'group', 'dedup_id', 'waiting_for', 'id'].some((it) => params.has(it));
}

/** Whether the first dead letters are shown above the other messages. @type {(params: URLSearchParams) => boolean} */
function showsDeadLetters(params) {
  return !['state', 'waiting_for', 'cursor'].some((it) => params.has(it));
}

/** @type {(page: Messages | null, noun: string) => View} */
function noMatch(page, noun) {
  return hint(
    page?.next_cursor
      ? `Nothing matches among the ${plural(page.scanned ?? 0, noun)} searched so far.`
      : `No ${noun} matches.`,
  );
}

/** @type {(route: Route, page: Messages | null) => View} */
function pages(route, page) {
  return pager(
    route,
    page?.next_cursor,
    isSearch(route) && (page?.items.length ?? 0) < PAGE_SIZE ? 'Search further' : 'Next page',
  );
}

/** @type {(state: QueueState, page: Messages | null, context: Context) => View} */
function messageSection({ queueName, queue }, page, context) {
  const { route } = context;
  const items = page?.items ?? [];
  const mayWrite = may('write', 'queues', queueName);
  const selector = selectorOf(route.params);
  const { state = 'delayed', waiting_for: wait = 'delay' } = selector;
  const hasDelayed = Boolean(queue?.delayed) && state === 'delayed' && ['delay', 'retry'].includes(wait);
  const bulk = [
    mayWrite && isDeadLetterName(queueName) && bulkButton('redrive', queueName, selector),
    mayWrite && hasDelayed && bulkButton('expedite', queueName, { ...selector, state }),
    may('purge', 'queues', queueName) && bulkButton('purge', queueName, selector),
  ];
  const isFiltered = isSearch(route) || route.params.has('state') || route.params.has('cursor');
  const nothing = mayWrite
    ? empty('There are no messages. Send one:', sendRequest(queueName))
    : hint('There are no messages.');
  return section(
    'Messages',
    items.length > 0
      ? messageTable('Messages', queueName, items, context, bulk)
      : isFiltered
        ? noMatch(page, 'message')
        : nothing,
    pages(route, page),
  );
}

/** @type {(state: QueueState, page: Messages | null, context: Context) => View} */
function deadSection(state, page, context) {
  const { queueName, deadName, dead, isDeadUnknown } = state;
  const { route } = context;
  if (deadName === null || (dead === 0 && !isDeadUnknown))
    return section('Dead letters', hint('There are no dead letters.'));
  if (!hasReadableDeadLetters(state))
    return section('Dead letters', hint('You may not read ', name(deadName), ', which holds them.'));
  // With a dead-letter queue's name in the path, a redrive would move that queue's own messages.
  const mayRetryAll = !isDeadLetterName(queueName) && [queueName, deadName].every((it) => may('write', 'queues', it));
  const selector = { ...selectorOf(route.params), state: 'dead' };
  const bulk = [
    mayRetryAll && bulkButton('redrive', queueName, selector),
    [queueName, deadName].every((it) => may('purge', 'queues', it)) && bulkButton('purge', queueName, selector),
  ];
  const more =
    page?.next_cursor &&
    hint(
      h(
        'a',
        { href: hrefWith(route, { state: 'dead' }) },
        isSearch(route) ? 'Search all dead letters' : `Show all ${count(dead)} dead letters`,
      ),
    );
  return section(
    'Dead letters',
    page?.items.length
      ? messageTable('Dead letters', deadName, page.items, context, bulk)
      : noMatch(page, 'dead letter'),
    route.params.has('state') ? pages(route, page) : more,
  );
}

/** @type {(queue: Queue) => View} */
function settings({ config, ttl, dead_letter: deadName, consumer, consumerName }) {
  const { retry, barrier } = config;
  return section(
    'Settings',
    facts([
      ['Kind', barrier ? `barrier, ${barrier.strict ? 'strict ' : ''}${barrier.delivery} delivery` : config.kind],
      ['Visibility timeout', config.visibility],
      ['Maximum deliveries', config.max_deliveries === 0 ? 'unlimited' : config.max_deliveries],
      ['Retry backoff', retry ? `${retry.min} to ${retry.max}` : 'none'],
      ['Retention', config.retention ?? 'unlimited'],
      ['Deleted when unused for', ttl],
      ['Maximum length', config.max_length && count(config.max_length)],
      ['Maximum size', config.max_bytes && bytes(config.max_bytes)],
      ['Dead-letter queue', deadName && objectLink('queues', deadName)],
      [
        'Single active consumer',
        config.single_active && (ownerLink({ session: consumer, owner: consumerName }) || 'none yet'),
      ],
    ]),
  );
}

/** The server reports only the settings that differ from their defaults. @type {(queue: Queue) => View} */
function flowControl({ order, group_concurrency: perGroup, max_in_flight: maxInFlight, rate: limit, burst, dedup }) {
  if ([order, perGroup, maxInFlight, limit, dedup].every((it) => it === undefined)) return null;
  return section(
    'Flow control',
    facts([
      ['Order', order === 'fair' ? 'fair: groups take turns' : 'arrival'],
      ['In flight per group', perGroup === 0 ? 'unlimited' : count(perGroup ?? 1)],
      ['In flight in total', maxInFlight ? count(maxInFlight) : 'unlimited'],
      ['Rate', limit ? `${limit}, burst ${count(burst ?? 0)}` : 'unlimited'],
      ['Deduplication', dedup === 'while_waiting' && 'while a message waits'],
    ]),
  );
}
