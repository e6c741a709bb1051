// The Topics screens: which subscription is behind, and by how much.

import { path } from '../api/http.js';
import { defineScreen } from '../live/visit.js';
import { href } from '../router.js';
import { empty } from '../ui/command.js';
import { pager } from '../ui/controls.js';
import { h } from '../ui/dom.js';
import { bytes, count } from '../ui/format.js';
import { PAGE_SIZE, listingHeading, listingView, loadListing, totalText } from '../ui/listing.js';
import { loadProblems, problemBadges, problemPanel } from '../ui/problems.js';
import { table } from '../ui/table.js';
import { age, answer, badge, facts, heading, hint, name, objectLink, relativeTime, section } from '../ui/text.js';
import { valueBlock, valuePreview } from '../ui/value.js';

/** @typedef {import('../api/http.js').Schemas} Schemas */
/** @typedef {Schemas['Subscription']} Subscription */
/** @typedef {import('../api/reader.js').Reader} Reader */
/** @typedef {import('../ui/dom.js').View} View */

/** The list reads the subscriptions of this many topics, with one request each. */
const EXPLAINED_TOPICS = 10;
/** Messages are read with their whole values, so a topic of large ones shows fewer. */
const NEWEST = { messages: 20, bytes: 256 * 1024 };

const list = defineScreen({
  async load(reader, route) {
    /** @type {import('../ui/listing.js').Listing<Schemas['Topic']>} */
    const listing = await loadListing(reader, route, 'topics');
    const pages = await Promise.all(
      listing.troubled.slice(0, EXPLAINED_TOPICS).map((it) => subscriptionsOf(reader, it.name, null)),
    );
    return { listing, behind: byLag(pages.flatMap((page) => page?.items ?? [])).filter((it) => it.lag > 0) };
  },

  dependsOn: (family) => family === 'topics',

  view({ listing, behind }, { route }) {
    const troubled = new Set(listing.troubled.map((it) => it.name));
    /** @type {(topic: Schemas['Topic']) => View} */
    const state = (topic) => {
      const slowest = behind.find((it) => it.topic === topic.name);
      const marks = problemBadges(listing.problems, topic.name);
      if (slowest) return [marks, badge('idle', 'behind'), ': ', name(slowest.name), ` by ${lagText(slowest)}`];
      if (troubled.has(topic.name)) return marks.length > 0 ? marks : badge('idle', 'behind');
      if (topic.subscriptions === 0) return badge('idle', 'no subscriptions');
      return listing.attention.count === troubled.size && !listing.attention.isPartial && badge('ok', 'caught up');
    };
    return [
      listingHeading('Topics', listing, listSentence(listing, behind, route.params.has('contains'))),
      listingView(listing, route, {
        attention: 'With lag or problems',
        empty: (prefix) => empty('Publish a message to create a topic:', publishRequest(`${prefix}orders`)),
        table: (topics) =>
          table('Topics', topics, (it) => it.name, [
            { label: 'Topic', cell: (it) => objectLink('topics', it.name) },
            { label: 'State', kind: 'wide', cell: state },
            { label: 'Subscriptions', kind: 'number', cell: (it) => count(it.subscriptions) },
            { label: 'Messages', kind: 'number', cell: (it) => count(it.messages) },
            { label: 'Size', kind: 'number', cell: (it) => bytes(it.bytes) },
            { label: 'Oldest', kind: 'number', cell: (it) => it.first_time && age(it.first_time) },
          ]),
      }),
    ];
  },
});

const detail = defineScreen({
  async load(reader, { path: [topicName = ''], params }) {
    /** @type {[Schemas['Topic'] | null, Schemas['SubscriptionPage'] | null, import('../ui/problems.js').Problems]} */
    const [topic, subscriptions, problems] = await Promise.all([
      reader.find(path`v1/topics/${topicName}`),
      subscriptionsOf(reader, topicName, params.get('cursor')),
      loadProblems(reader, { family: 'topics', name: topicName }),
    ]);
    return { topicName, topic, subscriptions, problems, messages: topic ? await newestMessages(reader, topic) : [] };
  },

  dependsOn: (family, changed, _, { topicName }) =>
    family === 'topics' && (changed === null || changed === topicName || isPattern(topicName)),

  view({ topicName, topic, subscriptions, problems, messages }, { route }) {
    const title = heading(topicName, { parents: [['Topics', href(['topics'])]] });
    if (!topic)
      return [
        title,
        answer('This topic does not exist.'),
        empty('Publish a message to create it:', publishRequest(topicName)),
      ];
    const sorted = byLag(subscriptions?.items ?? []);
    const [worst] = sorted;
    const isComplete = !subscriptions?.next_cursor && !route.params.has('cursor');
    return [
      title,
      answer(
        !worst
          ? 'This topic has no subscriptions.'
          : worst.lag > 0
            ? lagSentence(worst, false)
            : `No subscription ${isComplete ? '' : 'on this page '}is behind.`,
      ),
      problemPanel(problems),
      facts([
        ['Retained messages', count(topic.messages)],
        ['Size', bytes(topic.bytes)],
        ['Last sequence number', topic.last_seq],
        ['Oldest message', topic.first_time && relativeTime(topic.first_time)],
        ['Maximum age', topic.config?.max_age],
      ]),
      section(
        'Subscriptions',
        worst
          ? subscriptionTable(sorted)
          : empty('A subscription remembers what its consumers have processed:', {
              method: 'PUT',
              path: path`v1/topics/${topicName}/subscriptions/billing`,
            }),
        pager(route, subscriptions?.next_cursor),
      ),
      !isPattern(topicName) &&
        section(
          'Newest messages',
          messages.length > 0 ? messageTable(topicName, messages) : hint('No recent messages are retained.'),
        ),
    ];
  },
});

const message = defineScreen({
  /** @type {(reader: Reader, route: import('../router.js').Route) => Promise<Schemas['TopicMessage'] | null>} */
  load: (reader, { path: [topic = '', seq = ''] }) =>
    reader.find(path`v1/topics/${topic}/messages/${seq}`, { format: 'json' }),

  view(found, { route }) {
    const [topic = '', seq = ''] = route.path;
    const title = heading(`Message ${seq}`, {
      parents: [
        ['Topics', href(['topics'])],
        [topic, href(['topics', topic])],
      ],
    });
    if (!found) return [title, answer('This message does not exist, or is no longer retained.')];
    const headers = Object.entries(found.headers ?? {});
    return [
      title,
      answer('This message was published ', relativeTime(found.time), '.'),
      facts([
        ['Key', found.key && name(found.key)],
        ['Content type', found.content_type && name(found.content_type)],
        ['Failed in', found.dead && name(found.dead.subscription)],
        ['Reason', found.dead?.reason && name(found.dead.reason, 500)],
        [
          'Headers',
          headers.length > 0 && headers.map(([key, value]) => h('div', { key }, name(key), ': ', name(value, 200))),
        ],
      ]),
      section('Value', valueBlock(found)),
    ];
  },
});

/** @type {(route: import('../router.js').Route) => import('../live/visit.js').AnyScreen} */
export function screenFor(route) {
  return [list, detail][route.path.length] ?? message;
}

/** @type {(listing: import('../ui/listing.js').Listing<Schemas['Topic']>, behind: Subscription[], isSearch: boolean) => View} */
function listSentence({ total, attention }, [worst], isSearch) {
  const noun = isSearch ? 'matching topic' : 'topic';
  const troubled = `${totalText(attention)} ${noun}${attention.count === 1 ? ' has' : 's have'} lag or problems.`;
  if (worst) return [lagSentence(worst, true), attention.count > 1 && ` ${troubled}`];
  if (attention.count > 0) return troubled;
  if (attention.isPartial) return `There are ${totalText(total)} ${noun}s, and not all of them were checked.`;
  if (total.count === 0) return `There are no ${noun}s.`;
  return `No subscription ${isSearch ? 'of a matching topic ' : ''}is behind.`;
}

/** @type {(topic: string) => boolean} */
function isPattern(topic) {
  return /(^|\.)[*>](\.|$)/.test(topic);
}

/** @type {(topic: string) => import('../api/http.js').Request} */
function publishRequest(topic) {
  return { method: 'POST', path: path`v1/topics/${topic}/messages`, body: 'hello' };
}

/** @type {(reader: Reader, topic: string, cursor: string | null) => Promise<Schemas['SubscriptionPage'] | null>} */
function subscriptionsOf(reader, topic, cursor) {
  return reader.find(path`v1/topics/${topic}/subscriptions`, { limit: PAGE_SIZE, cursor });
}

/** @type {(reader: Reader, topic: Schemas['Topic']) => Promise<Schemas['TopicMessage'][]>} */
async function newestMessages(reader, topic) {
  if (topic.messages === 0 || isPattern(topic.name)) return [];
  const limit = Math.max(1, Math.min(NEWEST.messages, Math.floor(NEWEST.bytes / (topic.bytes / topic.messages))));
  /** @type {Schemas['TopicMessages'] | null} */
  const page = await reader.find(path`v1/topics/${topic.name}/messages`, {
    after: Math.max(topic.last_seq - limit, (topic.first_seq ?? 1) - 1),
    limit,
  });
  return page?.items.reverse() ?? [];
}

/** @type {(subscriptions: Subscription[]) => Subscription[]} */
function byLag(subscriptions) {
  return [...subscriptions].sort((a, b) => b.lag - a.lag);
}

/** @type {(subscription: Subscription) => string} */
function lagText({ lag, lag_is_more: isMore }) {
  return count(lag) + (isMore ? '+' : '');
}

/** @type {(subscription: Subscription, namesTopic: boolean) => View} */
function lagSentence(subscription, namesTopic) {
  const { topic, lag, oldest } = subscription;
  return [
    name(subscription.name),
    ` is ${lagText(subscription)} ${lag === 1 ? 'message' : 'messages'} behind`,
    namesTopic && [' on ', objectLink('topics', topic)],
    oldest && ['; the oldest has waited for ', age(oldest)],
    '.',
  ];
}

/** @type {(subscriptions: Subscription[]) => View} */
function subscriptionTable(subscriptions) {
  return table('Subscriptions', subscriptions, (it) => it.name, [
    {
      label: 'Subscription',
      cell: (it) => [name(it.name), it.filter && h('span.muted', null, ' only ', name(it.filter))],
    },
    {
      label: 'State',
      cell: (it) => [
        it.lag > 0 ? badge('idle', 'behind') : badge('ok', 'caught up'),
        it.gaps > 0 && badge('bad', 'lost messages'),
        it.held_back && badge('bad', `held back: ${it.held_back.replaceAll('_', ' ')}`),
      ],
    },
    subscriptions.some((it) => it.forward_to) && {
      label: 'Forwards to',
      cell: (it) => it.forward_to && objectLink('queues', it.forward_to),
    },
    { label: 'Lag', kind: 'number', cell: lagText },
    { label: 'Oldest', kind: 'number', cell: (it) => it.oldest && age(it.oldest) },
    { label: 'In flight', kind: 'number', cell: (it) => count(it.in_flight) },
    { label: 'To retry', kind: 'number', cell: (it) => count(it.returned) },
    { label: 'Acknowledged', kind: 'number', cell: (it) => count(it.acked) },
    {
      label: 'Dead letters',
      kind: 'number',
      cell: (it) => (it.dead > 0 ? objectLink('topics', it.dead_letter, count(it.dead)) : 0),
    },
    { label: 'Last read', kind: 'number', cell: (it) => (it.last_read ? relativeTime(it.last_read) : 'never') },
  ]);
}

/** @type {(topic: string, messages: Schemas['TopicMessage'][]) => View} */
function messageTable(topic, messages) {
  return table('Messages', messages, (it) => it.seq, [
    { label: 'Sequence', kind: 'tight', cell: (it) => h('a', { href: href(['topics', topic, it.seq]) }, it.seq) },
    { label: 'Published', kind: 'tight', cell: (it) => relativeTime(it.time) },
    messages.some((it) => it.key) && { label: 'Key', cell: (it) => it.key && name(it.key) },
    messages.some((it) => it.dead) && { label: 'Reason', cell: (it) => it.dead?.reason && name(it.dead.reason) },
    { label: 'Value', kind: 'wide', cell: (it) => valuePreview(it) },
  ]);
}
