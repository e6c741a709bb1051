// Reads and draws what a queue is connected to: the groups and consumers that hold its messages, and the subscriptions that feed it.

import { path } from '../../api/http.js';
import { href } from '../../router.js';
import { h } from '../../ui/dom.js';
import { count, elapsed, plural } from '../../ui/format.js';
import { table } from '../../ui/table.js';
import { age, hint, name, objectLink, ownerLink, section, series } from '../../ui/text.js';
import { messageLink } from './message-table.js';
import { findMessages } from './reads.js';

/** @typedef {Schemas['QueueMessage']} Message */
/** @typedef {import('./reads.js').QueueState} QueueState */

/** The number of messages in flight that are searched for their consumers. */
const MAX_EXAMINED = 200;
const SHOWN_CONSUMERS = 10;

/** @type {(reader: Reader, queueName: string) => Promise<Schemas['QueueSources']>} */
export function readSources(reader, queueName) {
  return reader.get(path`v1/queues/${queueName}/sources`);
}

/** @type {(reader: Reader, state: QueueState) => Promise<Message[]>} */
export async function readDeliveries(reader, { queueName, queue }) {
  if (!queue?.in_flight) return [];

  const page = await findMessages(reader, queueName, { state: 'in_flight', preview: 0, limit: MAX_EXAMINED });
  return page.items;
}

/** Counts the first part of a queue, if groups hold it up. @type {(reader: Reader, state: QueueState) => Promise<Schemas['QueueMessageCount'] | null>} */
export async function countGroups(reader, { queueName, queue }) {
  return queue?.blocked ? reader.get(path`v1/queues/${queueName}/count`) : null;
}

/** @type {(queueName: string, counted: Schemas['QueueMessageCount']) => View} */
export function largestGroups(queueName, { groups, scanned, next_cursor: more }) {
  const links = groups.map((it) => [
    h('a', { href: href(['queues', queueName], { group: it.name }) }, name(it.name)),
    ` (${count(it.count)})`,
  ]);
  return (
    links.length > 0 &&
    hint('Largest groups', more && ` among the first ${count(scanned)} messages`, ': ', series(links), '.')
  );
}

/** Lists the consumers with the oldest deliveries. @type {(state: QueueState, deliveries: Message[]) => View} */
export function busyConsumers({ queueName, queue }, deliveries) {
  /** @type {Map<string, Message[]>} */
  const byConsumer = new Map();
  const duration = (/** @type {Message} */ it) => elapsed(it.since ?? it.sent);
  for (const message of [...deliveries].sort((a, b) => duration(b) - duration(a))) {
    const key = message.session ?? message.owner;
    if (key) byConsumer.set(key, [...(byConsumer.get(key) ?? []), message]);
  }
  if (!queue || byConsumer.size === 0) return null;

  const shown = [...byConsumer.values()].slice(0, SHOWN_CONSUMERS);
  const others = queue.in_flight - shown.flat().length;
  return section(
    'Busy consumers',
    table('Busy consumers', shown, ([oldest]) => oldest.session ?? oldest.owner ?? '', [
      { label: 'Consumer', kind: 'wide', cell: ([oldest]) => ownerLink(oldest) },
      { label: 'Oldest delivery', kind: 'tight', cell: ([oldest]) => messageLink(queueName, oldest.id) },
      { label: 'Running for', kind: 'number', cell: ([oldest]) => oldest.since && age(oldest.since) },
      { label: 'In flight', kind: 'number', cell: (messages) => count(messages.length) },
    ]),
    others > 0 && hint(`${plural(others, 'more message is', 'more messages are')} in flight.`),
  );
}

/** @type {(sources: Schemas['QueueSources']) => View} */
export function sourceSection(sources) {
  if (!sources.total) return null;

  const { items, total } = sources;
  const unlisted = total - items.length;
  return section(
    'Sources',
    items.length > 0 &&
      table('Sources', items, (it) => JSON.stringify([it.topic, it.name]), [
        {
          label: 'Subscription',
          cell: (it) => h('a', { href: href(['topics', it.topic, 'subscriptions', it.name]) }, name(it.name)),
        },
        { label: 'Topic', cell: (it) => objectLink('topics', it.topic) },
        { label: 'Key filter', kind: 'wide', cell: (it) => it.filter && name(it.filter) },
      ]),
    unlisted > 0 &&
      hint(`${plural(unlisted, 'source is', 'sources are')} not listed. Only the first 100 that you may read are.`),
  );
}
