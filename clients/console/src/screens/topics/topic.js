// The screen of one topic or pattern: the subscriptions that consume it, and its newest messages.

import { may } from '../../api/account.js';
import { path } from '../../api/http.js';
import { defineScreen } from '../../live/visit.js';
import { href } from '../../router.js';
import { empty } from '../../ui/command.js';
import { pager } from '../../ui/controls.js';
import { h } from '../../ui/dom.js';
import { bytes, count } from '../../ui/format.js';
import { loadProblems, problemPanel } from '../../ui/problems.js';
import { actionButton } from '../../ui/result.js';
import { table } from '../../ui/table.js';
import { answer, facts, heading, hint, name, objectLink, prose, relativeTime, section, series } from '../../ui/text.js';
import { valuePreview } from '../../ui/value.js';
import { publish, publishRequest } from './actions.js';
import { mayAffectQueue, withQueues } from './forwarding.js';
import { covers, isPattern, mayReadAll, patternsOf } from './patterns.js';
import { isCaughtUp, stateSentence, worstFirst } from './state.js';
import { subscriptionTable, subscriptionsOf } from './subscriptions.js';

/** @typedef {import('./forwarding.js').Subscription} Subscription */

/**
 * @typedef {object} Consumers
 * @property {Subscription[]} items The topic's own subscriptions and, on the first page, those of patterns.
 * @property {string | null | undefined} next The cursor of the next page.
 * @property {string[]} patterns The patterns that match the topic.
 * @property {string[]} unlisted Those of them with subscriptions that `items` lacks.
 * @property {boolean} isPartial Whether there are too many patterns to check them all.
 */

/** The page reads the subscriptions of this many patterns, with one request each, and links to the others. */
const LISTED_PATTERNS = 10;
/** Messages are read with their whole values, so a topic of large ones shows fewer. */
const NEWEST = { messages: 20, bytes: 256 * 1024 };

export const topicScreen = defineScreen({
  async load(reader, { path: [topicName = ''], params }) {
    /** @type {[Schemas['Topic'] | null, Consumers, import('../../ui/problems.js').Problems]} */
    const [topic, consumers, problems] = await Promise.all([
      reader.find(path`v1/topics/${topicName}`),
      consumersOf(reader, topicName, params.get('cursor')),
      loadProblems(reader, { family: 'topics', name: topicName }),
    ]);
    return { topicName, topic, consumers, problems, messages: topic ? await newestMessages(reader, topic) : [] };
  },

  dependsOn: (family, changed, _, { topicName, consumers }) =>
    family === 'topics'
      ? changed === null ||
        covers(changed, topicName) ||
        [topicName, ...consumers.patterns].some((it) => covers(it, changed))
      : consumers.items.some((it) => mayAffectQueue(it, family, changed)),

  view({ topicName, topic, consumers, problems, messages }, { route }) {
    const mayPublish = !isPattern(topicName) && may('write', 'topics', topicName);
    const title = heading(topicName, {
      parents: [['Topics', href(['topics'])]],
      actions: mayPublish && actionButton('Publish message', () => publish(topicName)),
    });
    const hasDeadLetters = messages.some((it) => it.dead);
    const subscriptions = section(
      'Subscriptions',
      consumers.items.length > 0
        ? subscriptionTable(topicName, consumers.items)
        : empty('A subscription remembers what its consumers have processed:', {
            method: 'PUT',
            path: path`v1/topics/${topicName}/subscriptions/billing`,
          }),
      pager(route, consumers.next),
      consumers.items.some((it) => it.target) &&
        hint(
          'For a forwarding subscription, Lag and Oldest cover what it has not forwarded yet. The other figures are those of its whole queue.',
        ),
      !isPattern(topicName) && patternHints(consumers, hasDeadLetters),
    );

    if (!topic) {
      return [
        title,
        answer('This topic does not exist.'),
        mayPublish && empty('Publish a message to create it:', publishRequest(topicName)),
        consumers.items.length > 0 && subscriptions,
      ];
    }

    return [
      title,
      answer(sentence(topicName, consumers, route.params.has('cursor'))),
      problemPanel(problems),
      facts([
        ['Retained messages', count(topic.messages)],
        ['Size', bytes(topic.bytes)],
        ['Last sequence number', topic.last_seq],
        ['Oldest message', topic.first_time && relativeTime(topic.first_time)],
        ...(topic.config ? limits(topic.config) : []),
      ]),
      subscriptions,
      !isPattern(topicName) &&
        section(
          'Newest messages',
          messages.length > 0 ? messageTable(topicName, messages) : hint('No recent messages are retained.'),
        ),
    ];
  },
});

/**
 * An absent limit has its default, which spares the messages that a subscription still needs. 0 means no limit.
 * @type {(config: Schemas['TopicConfig']) => [string, View][]}
 */
function limits({ max_age: setAge, max_bytes: maxBytes, max_per_key: maxPerKey, overflow }) {
  const maxAge = setAge ?? (maxPerKey ? '0s' : '24h, only for handled messages');
  const defaultSize = overflow === 'reject' ? '64 MiB' : '64 MiB, only for handled messages';
  const size = maxBytes === undefined ? defaultSize : bytes(maxBytes);
  return [
    ['Maximum age', maxAge === '0s' ? 'unlimited' : maxAge],
    ['Maximum size', maxBytes === 0 ? 'unlimited' : size],
  ];
}

/** @type {(reader: Reader, topic: string, cursor: string | null) => Promise<Consumers>} */
async function consumersOf(reader, topic, cursor) {
  const [own, { names: patterns, isPartial }] = await Promise.all([
    subscriptionsOf(reader, topic, cursor),
    patternsOf(reader, topic),
  ]);
  const listed = cursor ? [] : patterns.slice(0, LISTED_PATTERNS);
  const pages = await Promise.all(listed.map((it) => subscriptionsOf(reader, it, null)));

  const subscriptions = [own, ...pages].flatMap((page) => page?.items ?? []);
  const items = worstFirst(await withQueues(reader, subscriptions));
  const unlisted = patterns.filter((_, index) => index >= pages.length || pages[index]?.next_cursor);
  return { items, next: own?.next_cursor, patterns, unlisted, isPartial };
}

/** @type {(topic: string, consumers: Consumers, isLaterPage: boolean) => View} */
function sentence(topic, { items, next, unlisted, isPartial }, isLaterPage) {
  const troubled = items.find((it) => !isCaughtUp(it));
  if (troubled) return stateSentence(troubled, topic);

  const isComplete = !next && !isLaterPage && !isPartial && unlisted.length === 0 && mayReadAll('');
  if (items.length > 0) return `No subscription ${isComplete ? '' : 'on this page '}is behind.`;
  return `This topic has no ${isComplete ? '' : 'direct '}subscriptions.`;
}

/** @type {(consumers: Consumers, hasDeadLetters: boolean) => View} */
function patternHints({ patterns, unlisted, isPartial }, hasDeadLetters) {
  const links = unlisted.map((it) => objectLink('topics', it));
  return [
    patterns.length > 0 &&
      hint(
        "The figures of a pattern's subscription cover all topics that match it.",
        hasDeadLetters && ' It receives dead letters only if the pattern ends in .dead.',
      ),
    links.length > 0 && hint('More subscriptions are listed under ', series(links, Infinity), '.'),
    isPartial && hint('Not all patterns were checked, because there are too many.'),
    !mayReadAll('') && hint('Patterns that you may not read can also match this topic.'),
  ];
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

/** @type {(topic: string, messages: Schemas['TopicMessage'][]) => View} */
function messageTable(topic, messages) {
  return table('Messages', messages, (it) => it.seq, [
    { label: 'Sequence', kind: 'tight', cell: (it) => h('a', { href: href(['topics', topic, it.seq]) }, it.seq) },
    { label: 'Published', kind: 'tight', cell: (it) => relativeTime(it.time) },
    messages.some((it) => it.key) && { label: 'Key', cell: (it) => it.key && name(it.key) },
    messages.some((it) => it.dead) && { label: 'Reason', cell: (it) => it.dead?.reason && prose(it.dead.reason) },
    { label: 'Value', kind: 'wide', cell: (it) => valuePreview(it) },
  ]);
}
