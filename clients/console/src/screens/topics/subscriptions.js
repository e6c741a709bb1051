// Reads and lists the subscriptions of a topic or pattern.

import { path } from '../../api/http.js';
import { href } from '../../router.js';
import { h } from '../../ui/dom.js';
import { count } from '../../ui/format.js';
import { PAGE_SIZE } from '../../ui/listing.js';
import { table } from '../../ui/table.js';
import { age, name, objectLink, relativeTime } from '../../ui/text.js';
import { hasUnknownQueue } from './forwarding.js';
import { isPattern } from './patterns.js';
import { lagText, stateBadges } from './state.js';

/** @typedef {import('./forwarding.js').Subscription} Subscription */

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

/** The number of dead letters, as a link to them, or 0. @type {(subscription: Subscription) => View} */
export function deadLetterLink({ dead, dead_letter: topic, target }) {
  if (!target) return dead && objectLink('topics', topic, count(dead));
  return target.dead && h('a', { href: href(['queues', target.queueName], { state: 'dead' }) }, count(target.dead));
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
    { label: 'State', cell: (it) => stateBadges(it, topic) },
    subscriptions.some((it) => it.forward_to) && {
      label: 'Forwards to',
      cell: (it) => it.forward_to && objectLink('queues', it.forward_to),
    },
    { label: 'Lag', kind: 'number', cell: lagText },
    { label: 'Oldest', kind: 'number', cell: (it) => it.oldest && age(it.oldest) },
    figure('In flight', (it) => count(it.target?.queue?.in_flight ?? it.in_flight)),
    figure('To retry', (it) => count(it.target?.queue?.delayed ?? it.returned)),
    figure('Acknowledged', (it) =>
      it.target ? it.target.queue?.totals && count(it.target.queue.totals.acked) : count(it.acked),
    ),
    figure('Dead letters', deadLetterLink),
    subscriptions.some((it) => !it.forward_to) &&
      figure('Last read', (it) => !it.forward_to && (it.last_read ? relativeTime(it.last_read) : 'never')),
  ]);
}
