// Reads a queue together with its dead-letter queue, and searches their messages.

import { may } from '../../api/account.js';
import { path } from '../../api/http.js';
import { scan } from '../../ui/listing.js';

/** A queue, with the name of its active consumer if that is known. @typedef {Schemas['Queue'] & { consumerName?: string | null }} Queue */
/** @typedef {import('../../ui/listing.js').Page<Schemas['QueueMessage']>} Messages */
/**
 * @typedef {object} QueueState
 * @property {string} queueName
 * @property {Queue | null} queue An unconfigured queue does not exist while it is empty, but may have dead letters.
 * @property {string | null} deadName The name of the dead-letter queue, if there is one.
 * @property {number} dead The number of messages in it, as far as it is known.
 * @property {boolean} [isDeadUnknown] The user may not read it, and the queue does not exist to report its length.
 */

const DEAD_SUFFIX = '.dead';

/** @type {(queueName: string) => boolean} */
export function isDeadLetterName(queueName) {
  return queueName.endsWith(DEAD_SUFFIX);
}

/** @type {(queueName: string) => string} */
export function withoutDeadSuffix(queueName) {
  return isDeadLetterName(queueName) ? queueName.slice(0, -DEAD_SUFFIX.length) : queueName;
}

/** The number of messages that are due, but not delivered. @type {(queue: Queue | null) => number} */
export function waitingIn(queue) {
  const { ready = 0, blocked = 0, held = 0 } = queue ?? {};
  return ready + blocked + held;
}

/** @type {(text: string) => boolean} */
export function isMessageId(text) {
  return /^\d{1,19}-\d{1,9}$/.test(text);
}

/** @type {(reader: Reader, queueName: string) => Promise<QueueState>} */
export async function readQueue(reader, queueName) {
  /** @type {Queue | null} */
  const queue = await reader.find(path`v1/queues/${queueName}`);
  if (queue) {
    queue.consumerName = await consumerName(reader, queue);
    return { queueName, queue, deadName: queue.dead_letter ?? null, dead: queue.dead };
  }
  const deadName = isDeadLetterName(queueName) ? null : queueName + DEAD_SUFFIX;
  const isDeadUnknown = deadName !== null && !may('read', 'queues', deadName);
  /** @type {Queue | null} */
  const letters = deadName !== null && !isDeadUnknown ? await reader.find(path`v1/queues/${deadName}`) : null;
  return { queueName, queue, deadName, dead: letters?.length ?? 0, isDeadUnknown };
}

/** @type {(reader: Reader, queue: Queue) => Promise<string | null | undefined>} */
async function consumerName(reader, { consumer, consumers }) {
  if (!consumer) return null;
  const waiting = consumers?.find((it) => it.session === consumer);
  if (waiting) return waiting.owner;
  /** @type {Schemas['Session'] | null} */
  const session = await reader.findVisible(path`v1/sessions/${consumer}`);
  return session?.name;
}

/** Whether there are dead letters that the user may read. @type {(state: QueueState) => boolean} */
export function hasReadableDeadLetters({ deadName, dead }) {
  return dead > 0 && deadName !== null && may('read', 'queues', deadName);
}

/** @type {(reader: Reader, queueName: string, params: import('../../api/http.js').Params & { limit: number }) => Promise<Messages>} */
export function findMessages(reader, queueName, params) {
  return scan(reader, path`v1/queues/${queueName}/messages`, params);
}

/** Whether a change that the stream names may be to this queue or its dead letters. @type {(state: QueueState, family: string, changed: string | null) => boolean} */
export function mayAffect({ queueName, deadName }, family, changed) {
  return family === 'queues' && (changed === null || changed === queueName || changed === deadName);
}
