// Reads and describes the subscriptions of a topic or pattern.

import { path } from '../../api/http.js';
import { href } from '../../router.js';
import { h } from '../../ui/dom.js';
import { count } from '../../ui/format.js';
import { PAGE_SIZE } from '../../ui/listing.js';
import { table } from '../../ui/table.js';
import { age, badge, name, objectLink, relativeTime } from '../../ui/text.js';
import { hasUnknownQueue } from './forwarding.js';
import { isPattern } from './patterns.js';

/** @typedef {import('../../api/http.js').Schemas} Schemas */
/** @typedef {import('./forwarding.js').Subscription} Subscription */
/** @typedef {import('../../api/reader.js').Reader} Reader */
/** @typedef {import('../../ui/dom.js').View} View */

/** @type {(reader: Reader, topic: string, cursor: string | null) => Promise<Schemas['SubscriptionPage'] | null>} */
export async function subscriptionsOf(reader, topic, cursor) {
  /** @type {Schemas['SubscriptionPage'] | null} */
  const page = await reader.find(path`v1/topics/${topic}/subscriptions`, { limit: PAGE_SIZE, cursor });
  reader.objects += Math.max(0, ...(page?.items ?? []).map(countedLag));
  return page;
}

/** The number of messages that the node had to count to find the lag. @type {(subscription: Subscription) => number} */
export function countedLag({ topic, filter, lag }) {
  return filter || isPattern(topic) ? lag : 0;
}

/** @type {(subscriptions: Subscription[]) => Subscription[]} */
export function byLag(subscriptions) {
  return [...subscriptions].sort((a, b) => b.lag - a.lag);
}

/** @type {(subscription: Subscription) => string} */
export function lagText({ lag, lag_is_more: isMore }) {
  return count(lag) + (isMore ? '+' : '');
}

/** @type {(subscription: Subscription, namesTopic: boolean) => View} */
export function lagSentence(subscription, namesTopic) {
  const { topic, lag, oldest } = subscription;
  return [
    name(subscription.name),
    ` is ${lagText(subscription)} ${lag === 1 ? 'message' : 'messages'} behind`,
    namesTopic && [' on ', objectLink('topics', topic)],
    oldest && ['; the oldest has waited for ', age(oldest)],
    '.',
  ];
}

/** @type {(subscription: Subscription) => View} */
export function stateBadges(subscription) {
  const { lag, lost, held_back: heldBack, target } = subscription;
  const queue = target?.queue;
  const badges = [
    lag > 0 && badge('idle', 'behind'),
    hasUnknownQueue(subscription) && badge('idle', 'queue not read'),
    queue?.config.paused && badge('idle', 'paused'),
    queue && queue.ready > 0 && queue.waiting + queue.in_flight === 0 && badge('idle', 'no consumer'),
    target && target.dead > 0 && badge('warn', 'dead letters'),
    (lost !== undefined || queue?.dropped !== undefined) && badge('bad', 'lost messages'),
    heldBack && badge('bad', `held back: ${heldBack.replaceAll('_', ' ')}`),
  ].filter(Boolean);
  return badges.length > 0 ? badges.map((it) => [it, ' ']) : badge('ok', 'caught up');
}

/** The number of dead letters, as a link to them. @type {(subscription: Subscription) => View} */
export function deadLetterLink({ dead, dead_letter: topic, target }) {
  if (!target) return objectLink('topics', topic, count(dead));
  return h('a', { href: href(['queues', target.queueName], { state: 'dead' }) }, count(dead));
}

/** @type {(topic: string, subscriptions: Subscription[]) => View} */
export function subscriptionTable(topic, subscriptions) {
  /** @type {(label: string, cell: (subscription: Subscription) => View) => import('../../ui/table.js').Column<Subscription>} */
  const figure = (label, cell) => ({ label, kind: 'number', cell: (it) => !hasUnknownQueue(it) && cell(it) });

  return table('Subscriptions', subscriptions, (it) => JSON.stringify([it.topic, it.name]), [
    {
      label: 'Subscription',
      cell: (it) => [
        h('a', { href: href(['topics', it.topic, 'subscriptions', it.name]) }, name(it.name)),
        it.filter && h('span.muted', null, ' only ', name(it.filter)),
      ],
    },
    subscriptions.some((it) => it.topic !== topic) && {
      label: 'Pattern',
      cell: (it) => it.topic !== topic && objectLink('topics', it.topic),
    },
    { label: 'State', cell: stateBadges },
    subscriptions.some((it) => it.forward_to) && {
      label: 'Forwards to',
      cell: (it) => it.forward_to && objectLink('queues', it.forward_to),
    },
    { label: 'Lag', kind: 'number', cell: lagText },
    { label: 'Oldest', kind: 'number', cell: (it) => it.oldest && age(it.oldest) },
    figure('In flight', (it) => count(it.in_flight)),
    figure('To retry', (it) => count(it.returned)),
    figure('Acknowledged', (it) => (!it.target || it.target.queue) && count(it.acked)),
    figure('Dead letters', (it) => (it.dead > 0 ? deadLetterLink(it) : 0)),
    subscriptions.some((it) => !it.forward_to) &&
      figure('Last read', (it) => !it.forward_to && (it.last_read ? relativeTime(it.last_read) : 'never')),
  ]);
}
