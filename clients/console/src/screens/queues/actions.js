// The writes that the Queues screens offer. Each resolves to a notice of what happened, or to `null` if nothing did.

import { may } from '../../api/account.js';
import { ApiError, path } from '../../api/http.js';
import { Reader } from '../../api/reader.js';
import { confirmAction } from '../../ui/confirm.js';
import { h } from '../../ui/dom.js';
import { count, plural } from '../../ui/format.js';
import { actionButton } from '../../ui/result.js';
import { name, notice, series } from '../../ui/text.js';
import { valuePreview } from '../../ui/value.js';
import { isDeadLetterName } from './reads.js';

/** @typedef {Schemas['QueueMessage']} Message */

/** A dialog shows the values of this many messages. */
const PREVIEWS = 5;
const SKIP_REASONS = new Map([
  ['not_found', 'is no longer in the dead-letter queue'],
  ['not_ready', 'is not ready in the dead-letter queue'],
  ['no_origin', 'has no original queue'],
]);

/** An ID alone does not show that the right message was chosen. @type {(messages: Message[], ...sentence: View[]) => View} */
function withPreviews(messages, ...sentence) {
  const previews = messages.slice(0, PREVIEWS).map((it) => h('div.one-line', null, `${it.id} `, valuePreview(it)));
  const more = messages.length > PREVIEWS && `and ${count(messages.length - PREVIEWS)} more`;
  return [h('div', null, previews, more), h('p', null, sentence)];
}

/** @type {(queueName: string, isPausing: boolean) => Promise<View>} */
export async function setPaused(queueName, isPausing) {
  const label = isPausing ? 'Pause' : 'Resume';
  await confirmAction({
    title: [label, ' the queue ', name(queueName), '?'],
    detail: isPausing
      ? 'The queue delivers nothing until it is resumed. It still accepts messages, and those in flight can still be acknowledged.'
      : 'The queue delivers its ready messages to consumers again.',
    label,
    requests: () => [{ method: 'POST', path: path`v1/queues/${queueName}/${isPausing ? 'close' : 'open'}` }],
  });
  // The screen's first sentence reports the result.
  return null;
}

/** The buttons that the user's roles allow. `holder` is the queue that the message is in. @type {(holder: string, message: Message) => View[]} */
export function messageButtons(holder, message) {
  const mayWrite = may('write', 'queues', holder);
  return [
    mayRetry(holder, message) && actionButton('Retry', () => retry(holder, [message])),
    mayWrite && message.state === 'delayed' && actionButton('Run now', () => expedite(holder, message)),
    mayWrite && message.state === 'in_flight' && actionButton('Requeue', () => requeue(holder, message)),
    may('purge', 'queues', holder) && actionButton('Delete', () => remove(holder, [message]), { class: 'danger' }),
  ].filter(Boolean);
}

/** @type {(holder: string, message: Message) => boolean} */
export function mayRetry(holder, { dead }) {
  return dead !== undefined && may('write', 'queues', holder) && may('write', 'queues', dead.queue);
}

/** @type {(holder: string, letters: Message[]) => Promise<View>} */
export async function retry(holder, letters) {
  // The path may name a dead-letter queue only if its name marks it as one. Otherwise it names the original queue.
  const via = (/** @type {Message} */ letter) => (isDeadLetterName(holder) ? holder : (letter.dead?.queue ?? holder));
  const origins = [...new Set(letters.flatMap((letter) => letter.dead?.queue ?? []))];
  const requests = [...new Set(letters.map(via))].map((queueName) => ({
    method: 'POST',
    path: path`v1/queues/${queueName}/redrive`,
    params: { id: letters.filter((letter) => via(letter) === queueName).map((letter) => letter.id) },
  }));
  const outcome = await confirmAction({
    title:
      letters.length === 1
        ? `Retry the dead letter ${letters[0].id}?`
        : `Retry ${plural(letters.length, 'dead letter')}?`,
    detail: withPreviews(
      letters,
      letters.length === 1 ? 'It returns to ' : 'Each returns to its original queue, ',
      series(origins.map((it) => name(it))),
      ', with a new ID and no failed deliveries.',
    ),
    label: 'Retry',
    requests: () => requests,
  });
  if (!outcome) return null;

  const results = /** @type {Schemas['QueueCount'][]} */ (outcome.responses);
  const moved = results.reduce((sum, result) => sum + result.count, 0);
  const skipped = results.flatMap((result) => result.skipped ?? []);
  const reasons = series(skipped.map(({ id, reason }) => `${id} ${SKIP_REASONS.get(reason) ?? `(${reason})`}`));
  const tone = moved > 0 && skipped.length === 0 ? 'ok' : 'warn';
  return notice(
    tone,
    `Retried ${plural(moved, 'dead letter')}.`,
    skipped.length > 0 && [` Skipped ${count(skipped.length)}: `, reasons, '.'],
  );
}

/** @type {(holder: string, message: Message) => Promise<View>} */
async function expedite(holder, message) {
  const { id } = message;
  const outcome = await confirmAction({
    title: `Run the message ${id} now?`,
    detail: withPreviews(
      [message],
      'Its delay or retry backoff ends, and so do those of the messages that it would overtake in its group.',
    ),
    label: 'Run now',
    requests: () => [{ method: 'POST', path: path`v1/queues/${holder}/expedite`, params: { id } }],
  });
  if (!outcome) return null;

  const [result] = /** @type {Schemas['QueueCount'][]} */ (outcome.responses);
  return notice(result.count > 0 ? 'ok' : 'warn', `Ended the delay of ${plural(result.count, 'message')}.`);
}

/** Ends the delivery that was shown, and no later one. @type {(holder: string, shown: Message) => Promise<View>} */
async function requeue(holder, shown) {
  const { id, since } = shown;
  const ended = notice('warn', `Nothing was requeued, because that delivery of message ${id} has already ended.`);
  /** @type {Message | null} */
  const current = await new Reader().find(path`v1/queues/${holder}/messages/${id}`, { with_receipt: true });
  const receipt = current?.since === since && current?.receipt;
  if (!receipt) return ended;
  const outcome = await confirmAction({
    title: `Requeue the message ${id}?`,
    detail: withPreviews(
      [shown],
      'It is delivered again at once, and this delivery does not count as failed. Its current consumer can no longer acknowledge it, but is not stopped, so the job may run twice.',
    ),
    label: 'Requeue',
    requests: () => [
      { method: 'POST', path: path`v1/queues/${holder}/nack`, params: { receipt, count: 'false', delay: '0s' } },
    ],
    handles: ['receipt_stale'],
  });
  return outcome && (outcome.error ? ended : notice('ok', `Requeued message ${id}.`));
}

/** @type {(holder: string, messages: Message[]) => Promise<View>} */
export async function remove(holder, messages) {
  const isInFlight = messages.some((it) => it.state === 'in_flight');
  const outcome = await confirmAction({
    title: [
      'Delete ',
      messages.length === 1 ? `the message ${messages[0].id}` : plural(messages.length, 'message'),
      ' from ',
      name(holder),
      '?',
    ],
    detail: withPreviews(
      messages,
      'A deleted message cannot be recovered.',
      isInFlight && ' Deleting a message in flight does not stop the consumer that is working on it.',
    ),
    label: 'Delete',
    isDestructive: true,
    requests: () => messages.map(({ id }) => ({ method: 'DELETE', path: path`v1/queues/${holder}/messages/${id}` })),
    handles: ['message_not_found'],
  });
  if (!outcome) return null;

  const gone = messages.filter((_, index) => outcome.responses[index] instanceof ApiError).map((it) => it.id);
  return notice(
    gone.length > 0 ? 'warn' : 'ok',
    `Deleted ${plural(messages.length - gone.length, 'message')}.`,
    gone.length > 0 && [' ', series(gone), gone.length === 1 ? ' was' : ' were', ' already gone.'],
  );
}
