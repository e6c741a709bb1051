// Reads the queue of a forwarding subscription. Messages wait, fail and get lost there, so its own figures look healthy.

import { may } from '../../api/account.js';
import { loadProblems } from '../../ui/problems.js';
import { mayAffect, readQueue } from '../queues/reads.js';

/** `lost` counts the lost messages that have not been dismissed. @typedef {import('../queues/reads.js').QueueState & { lost?: number }} Target */
/**
 * `target` is absent if the subscription does not forward, or if its queue was not read.
 * @typedef {Schemas['Subscription'] & { target?: Target }} Subscription
 */

/** Each queue costs a request or two. */
const MAX_QUEUES = 50;

/** @type {(reader: Reader, subscriptions: Subscription[]) => Promise<Subscription[]>} */
export async function withQueues(reader, subscriptions) {
  const names = [...new Set(subscriptions.flatMap((it) => it.forward_to ?? []))];
  const readable = names.filter((it) => may('read', 'queues', it)).slice(0, MAX_QUEUES);
  const targets = await Promise.all(readable.map((it) => readTarget(reader, it)));
  return subscriptions.map((own) => ({ ...own, target: targets.find((it) => it.queueName === own.forward_to) }));
}

/** @type {(reader: Reader, queueName: string) => Promise<Target>} */
async function readTarget(reader, queueName) {
  const state = await readQueue(reader, queueName);
  if (!state.queue?.dropped) return state;

  // `dropped` is a lifetime total. Only the problem ends with a dismissal.
  const { items } = await loadProblems(reader, { family: 'queues', name: queueName });
  return { ...state, lost: items.find((it) => it.lost)?.lost };
}

/** @type {(subscription: Subscription) => boolean} */
export function hasUnknownQueue({ forward_to: queue, target }) {
  return Boolean(queue) && !target;
}

/** Whether a change that the stream names may be to its queue. @type {(subscription: Subscription, family: string, changed: string | null) => boolean} */
export function mayAffectQueue({ target }, family, changed) {
  return target !== undefined && mayAffect(target, family, changed);
}
