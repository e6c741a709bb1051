// The screen of one message, which also follows it into the dead-letter queue and explains it after it is gone.

import { may } from '../../api/account.js';
import { defineScreen } from '../../live/visit.js';
import { href } from '../../router.js';
import { bytes, count } from '../../ui/format.js';
import { answer, facts, heading, name, objectLink, pairs, relativeTime, section } from '../../ui/text.js';
import { loadHistory, recentEvents } from '../../ui/timeline.js';
import { valueBlock } from '../../ui/value.js';
import { messageButtons } from './actions.js';
import { explainAbsence, explainDeadLetter, explainMessage, loadAhead } from './explanation.js';
import { messageLink, reasonText } from './message-table.js';
import { findMessages, hasReadableDeadLetters, mayAffect, readQueue } from './reads.js';

/** @typedef {import('./actions.js').Message} Message */

/** No more of a value is drawn. */
const VALUE_BYTES = 64 * 1024;

export const messageScreen = defineScreen({
  async load(reader, { path: [queueName, id] }) {
    const lookup = { id, limit: 1, preview: VALUE_BYTES };
    // The reads follow the way that a message takes, so one that moves meanwhile is still found.
    const own = (await findMessages(reader, queueName, lookup)).items.at(0);
    const state = await readQueue(reader, queueName);
    const letters =
      !own && hasReadableDeadLetters(state)
        ? await findMessages(reader, queueName, { ...lookup, state: 'dead' })
        : null;
    const message = own ?? letters?.items.find((it) => it.id === id || it.dead?.queue === queueName);

    // A dead letter's failed deliveries are events of its original queue.
    const origin = message?.dead && may('read', 'queues', message.dead.queue) ? message.dead : { queue: queueName, id };
    const filter = { family: 'queues', name: origin.queue, item: origin.id };
    const [history, ahead] = await Promise.all([
      loadHistory(reader, filter),
      own && isLive(own) ? loadAhead(reader, queueName, own) : {},
    ]);
    const isSearched = (state.dead === 0 && !state.isDeadUnknown) || (letters !== null && !letters.next_cursor);
    return { ...state, id, message, holder: (!own && state.deadName) || queueName, isSearched, ahead, history, filter };
  },

  dependsOn: (family, changed, _, state) => mayAffect(state, family, changed),

  view(data) {
    const { queueName, queue, deadName, id, message, holder, isSearched, ahead, history, filter } = data;
    const failure = message?.reason ?? message?.dead?.reason;
    return [
      heading(`Message ${id}`, {
        parents: [
          ['Queues', href(['queues'])],
          [queueName, href(['queues', queueName])],
        ],
        actions: message && messageButtons(holder, message),
      }),
      answer(
        message?.dead && [explainDeadLetter(message, message.dead), ' '],
        message && isLive(message) && holder === queueName && queue && explainMessage(message, queue, ahead),
        !message && explainAbsence(history.items, deadName === null ? null : { name: deadName, isSearched }),
      ),
      message && messageFacts(message, holder, queue?.config.max_deliveries),
      failure && section('Last failure', reasonText(failure, Infinity)),
      message && section('Value', valueBlock(message)),
      recentEvents(history, filter),
    ];
  },
});

/** A dead letter's state matters only if a consumer of the dead-letter queue has taken it. @type {(message: Message) => boolean} */
function isLive({ dead, state }) {
  return !dead || state !== 'ready';
}

/** @type {(message: Message, holder: string, maxDeliveries?: number) => View} */
function messageFacts(message, holder, maxDeliveries) {
  const { dead, expires } = message;
  const { sent, group, priority, deliveries, name: item } = dead ?? message;
  return facts([
    ['Sent', relativeTime(sent)],
    ['Deliveries', count(deliveries) + (!dead && maxDeliveries ? ` of ${maxDeliveries}` : '')],
    ['Original ID', dead && [dead.id, ' in ', objectLink('queues', dead.queue)]],
    ['Dead letter', dead && [messageLink(holder, message.id), ' in ', objectLink('queues', holder)]],
    ['Topic', message.topic && objectLink('topics', message.topic)],
    ['Deduplication ID', message.dedup_id && name(message.dedup_id, Infinity)],
    ['Trace context', message.traceparent && name(message.traceparent)],
    ['Group', group && name(group, Infinity)],
    ['Item', item && name(item, Infinity)],
    ['Priority', priority],
    ['Generation', message.generation],
    ['Expires', expires && relativeTime(expires)],
    ['Size', bytes(message.value_size ?? 0)],
    ['Content type', message.content_type && name(message.content_type)],
    ['Headers', pairs(message.headers)],
  ]);
}
