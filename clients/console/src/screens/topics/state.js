// Derives the state of a subscription, which every page shows in the same words.

import { count, plural } from '../../ui/format.js';
import { age, badge, name, objectLink } from '../../ui/text.js';
import { diagnose } from '../queues/diagnosis.js';
import { waitingIn } from '../queues/reads.js';
import { hasUnknownQueue } from './forwarding.js';
import { isPattern } from './patterns.js';

/** @typedef {import('./forwarding.js').Subscription} Subscription */
/**
 * A part of a subscription's state. The label fits in a table, and the clause follows the subscription's name.
 * @typedef {{ tone: import('../../ui/text.js').Tone, label: string, clause: View }} Finding
 */

/**
 * Returns nothing for a subscription that is caught up. `shownTopic` is the topic or pattern that the page is about.
 * @type {(subscription: Subscription, shownTopic?: string) => Finding[]}
 */
export function findingsOf(subscription, shownTopic) {
  const { topic, lag, oldest, lost = 0, held_back: heldBack, target } = subscription;
  const where = topic !== shownTopic && [' on ', objectLink('topics', topic)];
  const hindrance = `held back: ${heldBack?.replaceAll('_', ' ')}`;
  // The server does not record which of a pattern's topics lost the messages.
  const loss = plural(lost, 'lost message') + (isPattern(topic) ? ` across ${topic}` : '');
  const isOfOtherTopics = shownTopic !== undefined && topic !== shownTopic;

  /** @type {(Finding | false)[]} */
  const findings = [
    (lag > 0 || Boolean(subscription.lag_is_more)) && {
      tone: 'idle',
      label: `behind by ${lagText(subscription)}`,
      clause: [
        `is ${lagText(subscription)} ${lag === 1 ? 'message' : 'messages'} behind`,
        where,
        oldest && ['; the oldest has waited for ', age(oldest)],
      ],
    },
    Boolean(heldBack) && { tone: 'bad', label: hindrance, clause: `is ${hindrance}` },
    lost > 0 && { tone: isOfOtherTopics ? 'idle' : 'warn', label: loss, clause: `has ${loss}` },
    ...(target ? queueFindings(target) : []),
    hasUnknownQueue(subscription) && {
      tone: 'idle',
      label: 'queue not read',
      clause: 'forwards into a queue that was not read',
    },
  ];
  return findings.filter((it) => it !== false);
}

/** What a queue adds to the state of the subscriptions that feed it. @type {(target: Pick<import('./forwarding.js').Target, 'queue' | 'dead' | 'lost'>) => Finding[]} */
export function queueFindings({ queue, dead, lost = 0 }) {
  /** @type {(tone: Finding['tone'], number: number, noun: string) => Finding[]} */
  const counted = (tone, number, noun) => {
    const label = `${plural(number, noun)} in its queue`;
    return number > 0 ? [{ tone, label, clause: `has ${label}` }] : [];
  };
  const obstacles = queue ? diagnose(queue).filter((it) => it.isObstacle) : [];

  return [
    ...counted('warn', lost, 'lost message'),
    ...counted('warn', dead, 'dead letter'),
    ...counted('idle', waitingIn(queue), 'waiting message'),
    ...obstacles.map(({ tone, label }) => ({ tone, label, clause: `feeds a queue that is held up: ${label}` })),
  ];
}

/** @type {(subscription: Subscription, shownTopic?: string) => View} */
export function stateBadges(subscription, shownTopic) {
  const badges = findingsOf(subscription, shownTopic).map(({ tone, label }) => [badge(tone, label), ' ']);
  return badges.length > 0 ? badges : badge('ok', 'caught up');
}

/** @type {(subscription: Subscription, shownTopic?: string) => View} */
export function stateSentence(subscription, shownTopic) {
  const [first = 'is not behind', ...others] = findingsOf(subscription, shownTopic).map((it) => it.clause);
  return [name(subscription.name), ' ', first, '.', others.map((clause) => [' It ', clause, '.'])];
}

/** @type {(subscription: Subscription) => boolean} */
export function isCaughtUp(subscription) {
  return findingsOf(subscription).length === 0;
}

/** Orders by lag, and then by what is known to be wrong. @type {(subscriptions: Subscription[]) => Subscription[]} */
export function worstFirst(subscriptions) {
  const trouble = (/** @type {Subscription} */ it) => findingsOf(it).length - Number(hasUnknownQueue(it));
  return [...subscriptions].sort((a, b) => b.lag - a.lag || trouble(b) - trouble(a));
}

/** @type {(subscription: Subscription) => string} */
export function lagText({ lag, lag_is_more: isMore }) {
  return count(lag) + (isMore ? '+' : '');
}
