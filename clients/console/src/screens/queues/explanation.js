// Explains in a sentence why one message is not being processed, or what became of it.

import { count, clockTime, plural } from '../../ui/format.js';
import { age, name, objectLink, ownerLink, prose, relativeTime } from '../../ui/text.js';
import { fillingSentence, whyNotDelivered } from './diagnosis.js';
import { deathReason, messageLink } from './message-table.js';
import { findMessages } from './reads.js';

/** @typedef {import('./actions.js').Message} Message */
/** @typedef {import('./reads.js').Queue} Queue */
/** @typedef {import('../../ui/timeline.js').PastEvent} PastEvent */
/**
 * What is in front of a message.
 * @typedef {object} Ahead
 * @property {Message} [head] For a blocked message, the one that holds up its group.
 * @property {number} [position] For a ready message, the number that are delivered before it, up to `EXAMINED`.
 */

const EXAMINED = 100;
/** The groups of schedules deliver one message at a time, whatever the queue's `group_concurrency` is. */
const SCHEDULE_GROUP = 'schedule:';
const REMOVALS = new Map([
  ['acked', 'was acknowledged'],
  ['expired', 'expired'],
  ['deleted', 'was deleted'],
  ['purged', 'was purged'],
  ['redriven', 'was retried'],
  ['dead_lettered', 'became a dead letter'],
]);

/** @type {(reader: Reader, queueName: string, message: Message) => Promise<Ahead>} */
export async function loadAhead(reader, queueName, { id, state, group }) {
  if (state === 'ready') {
    const { items, next_cursor: more } = await findMessages(reader, queueName, { state, limit: EXAMINED, preview: 0 });
    const index = items.findIndex((it) => it.id === id);
    // A message that is not on the only page was delivered between the two reads.
    return { position: index >= 0 ? index : more ? EXAMINED : undefined };
  }
  if (state !== 'blocked') return {};
  const { items } = await findMessages(reader, queueName, { group, limit: EXAMINED, preview: 0 });
  // A message that was sent with a delay joins its group only when the delay ends. One that awaits a retry holds it up.
  const isHead = (/** @type {Message} */ it) =>
    it.state === 'in_flight' || it.state === 'ready' || (it.state === 'delayed' && it.deliveries > 0);
  return { head: items.find((it) => it.group === group && isHead(it)) };
}

/** @type {(message: Message, queue: Queue, ahead: Ahead) => View} */
export function explainMessage(message, queue, { head, position }) {
  const isReady = (head ?? message).state === 'ready';
  return [
    'This message ',
    message.state === 'blocked' ? blockedClause(message, queue, head) : stateClause(message, queue),
    position !== undefined &&
      (position === 0
        ? ' It is next.'
        : ` ${position === EXAMINED ? 'At least ' : ''}${plural(position, 'message is', 'messages are')} ahead of it.`),
    queue.config.paused && !isReady && message.state !== 'in_flight' && ' The queue is also paused.',
  ];
}

/** @type {(message: Message, queue: Queue, head: Message | undefined) => View} */
function blockedClause({ group = '', waiting_for: waitingFor }, queue, head) {
  const limit = queue.group_concurrency ?? 1;
  // With several deliveries per group, no single message holds the group up.
  if (limit !== 1 && !group.startsWith(SCHEDULE_GROUP)) {
    return waitingFor === 'group_concurrency'
      ? ['waits because the group ', name(group), ` has reached its limit of ${plural(limit, 'message')} at a time.`]
      : ['waits until an earlier message of the group ', name(group), ' is delivered.'];
  }
  return head
    ? [
        'waits behind ',
        messageLink(queue.name, head.id),
        ' in the group ',
        name(group),
        '. That message ',
        stateClause(head, queue),
      ]
    : ['waits behind another message of the group ', name(group), '.'];
}

/** @type {(message: Message, queue: Queue) => View} */
function stateClause(message, queue) {
  const { state, since, until, deliveries, reason } = message;
  if (state === 'ready')
    return ['is ready, ', queue.config.paused ? 'but the queue is paused' : whyNotDelivered(queue).sentence, '.'];
  if (state === 'held') return heldClause(message, queue);
  if (state === 'in_flight') {
    return [
      ['has been in flight with ', ownerLink(message) || 'an unnamed consumer', since && [' for ', age(since)], '.'],
      until
        ? [' The delivery times out ', relativeTime(until), ' unless it is renewed.']
        : ' The delivery lasts as long as that session.',
    ];
  }
  if (state !== 'delayed' || !until) return `is in the state ${state}.`;
  const failure = deliveries > 0 && [
    ` after ${plural(deliveries, 'failed delivery', 'failed deliveries')}`,
    reason && [': “', prose(reason, 200), '”'],
  ];
  return [`is delayed until ${clockTime(until)} (`, relativeTime(until), ')', failure, '.'];
}

/** @type {(message: Message, queue: Queue) => View} */
function heldClause({ generation }, { config: { barrier }, filling, draining }) {
  if (!barrier || !filling) return 'is held by a barrier.';
  if (generation === undefined) return ['is held until the release of ', fillingSentence(barrier, filling)];
  const released = `was released with generation ${generation}`;
  if (draining && draining.generation < generation) {
    return `${released}, but waits for generation ${draining.generation}, which has ${draining.finalizing ? 'its finalizer' : plural(draining.left, 'item')} left.`;
  }
  if (barrier.delivery === 'batch') return `${released}, and is delivered as part of that generation's batch message.`;
  if (barrier.delivery === 'broadcast') return `${released}, and every consumer can read it until the next release.`;
  return barrier.delivery === 'self' ? `${released}, and waits for its producer to acknowledge it.` : `${released}.`;
}

/** @type {(message: Message, dead: NonNullable<Message['dead']>) => View} */
export function explainDeadLetter({ sent }, { deliveries, reason }) {
  const attempts =
    deliveries > 0
      ? `after ${count(deliveries)} ${deliveries === 1 ? 'delivery' : 'deliveries'}`
      : 'before any delivery';
  return ['This message became a dead letter ', relativeTime(sent), `, ${attempts}: `, deathReason(reason), '.'];
}

/**
 * Explains a message that is not in its queue.
 * @param {PastEvent[]} events The message's events, newest first.
 * @param {{ name: string, isSearched: boolean } | null} deadLetters Its dead-letter queue, and whether all of it was searched.
 * @returns {View}
 */
export function explainAbsence(events, deadLetters) {
  const removal = events.find((it) => it.op === 'removed');
  const unsearched = deadLetters?.isSearched === false && [
    ' It may be in ',
    objectLink('queues', deadLetters.name),
    ', which could not be searched completely.',
  ];
  if (!removal)
    return ['This message is not in the queue, and the retained history does not record its removal.', unsearched];
  const { cause = '', time, principal, reason } = removal;
  const delivery = events.find((it) => it.op === 'received');
  const consumer = cause === 'acked' && delivery && ownerLink(delivery);
  const hasAuthor = principal && ['acked', 'deleted', 'purged', 'redriven'].includes(cause);
  return [
    [
      `This message ${REMOVALS.get(cause) ?? 'left the queue'} `,
      relativeTime(time),
      hasAuthor && [' by ', name(principal)],
      reason && [': ', deathReason(reason)],
      '.',
    ],
    consumer && [' It was last delivered to ', consumer, '.'],
    cause === 'redriven' && ' It has a new ID in its original queue.',
    cause === 'dead_lettered' &&
      (unsearched || ' It has since left the dead-letter queue. If it was retried, it has a new ID.'),
  ];
}
