// Releases the filling generation of a barrier queue before its conditions are met.

import { path } from '../../api/http.js';
import { Reader } from '../../api/reader.js';
import { confirmAction } from '../../ui/confirm.js';
import { h } from '../../ui/dom.js';
import { plural } from '../../ui/format.js';
import { name, notice } from '../../ui/text.js';
import { fillingSentence } from './diagnosis.js';

/** @type {(queueName: string, barrier: Schemas['QueueBarrier'], filling: Schemas['QueueFilling']) => Promise<View>} */
export async function release(queueName, barrier, filling) {
  const outcome = await confirmAction({
    title: [`Release generation ${filling.generation} of `, name(queueName), ' now?'],
    detail: [
      h('p', null, 'The queue is collecting ', fillingSentence(barrier, filling)),
      h(
        'p',
        null,
        'Consumers get only the items that have arrived, and this cannot be undone. A late item is rejected if it names this generation, and otherwise enters the next.',
      ),
      barrier.guard && h('p', null, 'The release needs the fencing token of ', name(barrier.guard), '.'),
    ],
    label: 'Release',
    isDestructive: true,
    fields: barrier.guard ? [{ name: 'token', label: 'Fencing token' }] : [],
    // The request cannot name a generation, and the dialog may have been open for long.
    async obstacle() {
      /** @type {Schemas['Queue'] | null} */
      const queue = await new Reader().find(path`v1/queues/${queueName}`);
      const isSame = queue?.filling?.generation === filling.generation && queue.filling.since === filling.since;
      return !isSame && `Generation ${filling.generation} has ended meanwhile.`;
    },
    requests: ({ token }) => [
      { method: 'POST', path: path`v1/queues/${queueName}/open`, params: { now: true, token } },
    ],
  });
  if (!outcome) return null;

  const [{ generation, count: items }] = /** @type {Schemas['QueueControlled'][]} */ (outcome.responses);
  if (!items) return notice('warn', 'Nothing was released, because the filling generation has no items.');
  const isOther = generation !== filling.generation;
  return notice(
    isOther ? 'warn' : 'ok',
    `Released generation ${generation} with ${plural(items, 'item')}.`,
    isOther && ` Generation ${filling.generation} had already ended.`,
  );
}
