// Sends a message that the user writes to a queue.

import { path } from '../../api/http.js';
import { messageFields, messageRequest } from '../../ui/compose.js';
import { confirmAction } from '../../ui/confirm.js';
import { name, notice } from '../../ui/text.js';
import { messageLink } from './message-table.js';

/** @typedef {import('./reads.js').Queue} Queue */

/** @type {(queueName: string, queue: Queue | null) => Promise<View>} */
export async function sendMessage(queueName, queue) {
  const outcome = await confirmAction({
    title: ['Send a message to ', name(queueName), '?'],
    detail: [
      queue?.filling
        ? 'It counts as an item, and may release its generation.'
        : 'Consumers process it like any other message.',
      (queue?.config.max_length || queue?.config.max_bytes) && queue.config.overflow !== 'reject'
        ? ' If the queue is full, an older message becomes a dead letter.'
        : null,
    ],
    label: 'Send',
    fields: messageFields(optionsOf(queue)),
    requests: (values) => [messageRequest(path`v1/queues/${queueName}/messages`, values)],
  });
  if (!outcome) return null;

  const [{ id, duplicate }] = /** @type {Schemas['QueueSent'][]} */ (outcome.responses);
  return duplicate
    ? notice('warn', 'Nothing was added, because it is a duplicate of message ', messageLink(queueName, id), '.')
    : notice('ok', 'Sent message ', messageLink(queueName, id), '.');
}

/** @type {(queue: Queue | null) => import('../../ui/fields.js').Field[]} */
function optionsOf(queue) {
  if (queue?.filling) {
    return [
      { name: 'id', label: 'Item ID' },
      // Without it, an item would start the next generation if this one is released while the user types.
      { name: 'generation', label: 'Generation', initial: String(queue.filling.generation) },
    ];
  }

  return [
    { name: 'priority', label: 'Priority', isShown: () => queue?.config.kind === 'priority' },
    { name: 'group', label: 'Group' },
    { name: 'delay', label: 'Delay', example: '30s' },
    { name: 'dedup_id', label: 'Deduplication ID' },
  ];
}
