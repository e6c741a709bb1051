// Adds the state of its queue to a forwarding subscription. Messages wait and fail there, so its own figures look healthy.

import { may } from '../../api/account.js';
import { mayAffect, readQueue, waitingIn } from '../queues/reads.js';

/** @typedef {import('../queues/reads.js').QueueState} QueueState */
/**
 * `target` is absent if the subscription does not forward, or if its queue was not read.
 * @typedef {import('../../api/http.js').Schemas['Subscription'] & { target?: QueueState }} Subscription
 */

/** Each queue costs a request or two. */
const MAX_QUEUES = 50;

/** @type {(reader: import('../../api/reader.js').Reader, subscriptions: Subscription[]) => Promise<Subscription[]>} */
export async function withQueues(reader, subscriptions) {
  const names = [...new Set(subscriptions.flatMap((it) => it.forward_to ?? []))];
  const readable = names.filter((it) => may('read', 'queues', it)).slice(0, MAX_QUEUES);
  const targets = await Promise.all(readable.map((it) => readQueue(reader, it)));

  return subscriptions.map((subscription) => {
    const target = targets.find((it) => it.queueName === subscription.forward_to);
    return target ? including(subscription, target) : subscription;
  });
}

/** @type {(subscription: Subscription, target: QueueState) => Subscription} */
function including(subscription, target) {
  const { delayed = 0, in_flight: inFlight = 0, oldest, totals } = target.queue ?? {};
  const waiting = waitingIn(target.queue);

  return {
    ...subscription,
    ...(waiting > 0 && oldest && { oldest }),
    target,
    lag: subscription.lag + waiting,
    in_flight: inFlight,
    returned: delayed,
    acked: totals?.acked ?? 0,
    dead: target.dead,
  };
}

/** @type {(subscription: Subscription) => boolean} */
export function hasUnknownQueue({ forward_to: queue, target }) {
  return Boolean(queue) && !target;
}

/** Whether a change that the stream names may be to its queue. @type {(subscription: Subscription, family: string, changed: string | null) => boolean} */
export function mayAffectQueue({ target }, family, changed) {
  return target !== undefined && mayAffect(target, family, changed);
}
