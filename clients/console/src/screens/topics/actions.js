// The writes that the Topics screens offer. Each resolves to a notice of what happened, or to `null` if nothing did.

import { may } from '../../api/account.js';
import { path } from '../../api/http.js';
import { href } from '../../router.js';
import { messageFields, messageRequest } from '../../ui/compose.js';
import { confirmAction } from '../../ui/confirm.js';
import { h } from '../../ui/dom.js';
import { parseClockTime } from '../../ui/format.js';
import { name, notice } from '../../ui/text.js';
import { isPattern } from './patterns.js';
import { lagText } from './state.js';

/** @typedef {Schemas['Subscription']} Subscription */

/** @type {[string, string][]} */
const POSITIONS = [
  ['', 'Choose a position'],
  ['first', 'The oldest retained message'],
  ['last', 'The newest message'],
  ['new', 'The end, skipping all messages'],
  ['time', 'A time'],
  ['seq', 'A sequence number'],
];

/** @type {(topic: string) => import('../../api/http.js').Request} */
export function publishRequest(topic) {
  return { method: 'POST', path: path`v1/topics/${topic}/messages`, body: 'hello' };
}

/** @type {(topic: string) => Promise<View>} */
export async function publish(topic) {
  const outcome = await confirmAction({
    title: ['Publish a message to ', name(topic), '?'],
    detail: 'Every matching subscription and stream gets it. It cannot be withdrawn.',
    label: 'Publish',
    fields: messageFields([
      { name: 'key', label: 'Key' },
      { name: 'ttl', label: 'Expires after', example: '1h' },
    ]),
    requests: (values) => [messageRequest(path`v1/topics/${topic}/messages`, values)],
  });
  if (!outcome) return null;

  const [{ seq }] = /** @type {Schemas['Published'][]} */ (outcome.responses);
  return notice('ok', 'Published ', h('a', { href: href(['topics', topic, seq]) }, `message ${seq}`), '.');
}

/** @type {(subscription: Subscription) => boolean} */
export function maySeek({ topic, name: subscriptionName, forward_to: queue }) {
  return may('configure', 'subscriptions', `${topic}/${subscriptionName}`) && (!queue || may('write', 'queues', queue));
}

/** @type {(subscription: Subscription) => Promise<View>} */
export async function seek({ topic, name: subscriptionName, forward_to: queue }) {
  const outcome = await confirmAction({
    title: ['Move the subscription ', name(subscriptionName), ' of ', name(topic), '?'],
    detail: h(
      'p',
      null,
      'Messages before the new position are skipped, even if they were never processed. All others are ',
      queue
        ? ['forwarded to ', name(queue), ', even if they were before. The queue keeps the messages that it has.']
        : 'delivered, even if they were before. Deliveries in flight can no longer be acknowledged, and pending retries are discarded.',
    ),
    label: 'Seek',
    isDestructive: true,
    fields: [
      { name: 'to', label: 'Continue from', choices: POSITIONS.filter(([it]) => it !== 'seq' || !isPattern(topic)) },
      {
        name: 'time',
        label: 'Local time',
        example: '14:30 or 2026-11-22 14:30:05',
        isShown: ({ to }) => to === 'time',
        // The server would take a bare number as a sequence number.
        error: ({ time }) => !time.includes(':') && 'Write the time as 14:30 or 2026-11-22 14:30:05.',
      },
      { name: 'seq', label: 'Sequence number', isShown: ({ to }) => to === 'seq' },
    ],
    requests: ({ to, time, seq }) => [
      {
        method: 'POST',
        path: path`v1/topics/${topic}/subscriptions/${subscriptionName}/seek`,
        params: { to: { time: parseClockTime(time, 0), seq }[to] ?? to },
      },
    ],
  });
  if (!outcome) return null;

  const [moved] = /** @type {Subscription[]} */ (outcome.responses);
  return notice('ok', `Moved the subscription. Its lag was then ${lagText(moved)}.`);
}
