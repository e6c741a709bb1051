// The screen of one subscription: how far behind it is, and whether it is catching up.

import { steadyNow } from '../../api/clock.js';
import { path } from '../../api/http.js';
import { defineScreen } from '../../live/visit.js';
import { href } from '../../router.js';
import { activityCharts } from '../../ui/activity/charts.js';
import { Recording } from '../../ui/activity/recording.js';
import { count, plural } from '../../ui/format.js';
import { loadProblems, problemPanel } from '../../ui/problems.js';
import { actionButton } from '../../ui/result.js';
import { answer, facts, heading, hint, name, objectLink, ownerLink, relativeTime, section } from '../../ui/text.js';
import { maySeek, seek } from './actions.js';
import { mayAffectQueue, withQueues } from './forwarding.js';
import { covers } from './patterns.js';
import { stateBadges, stateSentence } from './state.js';
import { countedLag, deadLetterLink } from './subscriptions.js';

/** @typedef {import('./forwarding.js').Subscription} Subscription */

const FIGURES = /** @type {const} */ ({
  levels: [
    ['lag', 'Lag', 'incoming'],
    ['in_flight', 'In flight', 'ok'],
    ['returned', 'To retry', 'warn'],
  ],
  totals: [
    ['delivered', 'Delivered', 'incoming'],
    ['acked', 'Acknowledged', 'ok'],
    ['dead', 'Dead-lettered', 'bad'],
  ],
});
const FORWARDING_FIGURES = /** @type {const} */ ({
  levels: [['lag', 'Lag', 'incoming']],
  totals: [['delivered', 'Forwarded', 'ok']],
});

export const subscriptionScreen = defineScreen({
  local: () => ({ recording: new Recording() }),

  async load(reader, { path: [topic, , subscriptionName] }, local) {
    /** @type {[Subscription | null, import('../../ui/problems.js').Problems]} */
    const [own, problems] = await Promise.all([
      reader.find(path`v1/topics/${topic}/subscriptions/${subscriptionName}`),
      loadProblems(reader, { family: 'topics', name: topic }),
    ]);

    if (own) reader.objects += countedLag(own);
    const [subscription] = own ? await withQueues(reader, [own]) : [null];

    if (!reader.stale) local.recording.add(readingOf(subscription));
    const items = problems.items.filter((it) => (it.subscription ?? subscriptionName) === subscriptionName);
    return { topic, subscriptionName, subscription, problems: { ...problems, items, total: items.length } };
  },

  dependsOn: (family, changed, _, { topic, subscription }) =>
    family === 'topics'
      ? changed === null || covers(topic, changed)
      : subscription !== null && mayAffectQueue(subscription, family, changed),

  view({ topic, subscriptionName, subscription, problems }, { local, freshness, redraw }) {
    local.recording.tick(freshness, steadyNow());

    const title = heading(subscriptionName, {
      parents: [
        ['Topics', href(['topics'])],
        [topic, href(['topics', topic])],
      ],
      actions:
        subscription && maySeek(subscription) && actionButton('Seek', () => seek(subscription), { class: 'danger' }),
    });
    if (!subscription) return [title, answer('This subscription does not exist.')];

    return [
      title,
      answer(sentence(subscription)),
      problemPanel(problems),
      totals(subscription),
      activityCharts(local.recording, subscription.forward_to ? FORWARDING_FIGURES : FIGURES, redraw),
      subscription.lag_is_more && hint('The lag was not counted to its end, so the plot shows a lower bound.'),
      settings(subscription),
    ];
  },
});

/** @type {(subscription: Subscription | null) => import('../../ui/activity/rates.js').Reading} */
function readingOf(subscription) {
  const time = steadyNow();
  if (!subscription) return { time, levels: {}, totals: {}, isAbsent: true };

  const { lag, in_flight: inFlight, returned, delivered, acked, dead, created } = subscription;
  return { time, levels: { lag, in_flight: inFlight, returned }, totals: { delivered, acked, dead }, since: created };
}

/** @type {(subscription: Subscription) => View} */
function sentence(subscription) {
  const unfinished = subscription.in_flight + subscription.returned;
  return [
    stateSentence(subscription, subscription.topic),
    subscription.held_back === 'permission_denied' &&
      ' The roles that set up its forwarding may no longer read the topics or write the queue. Grant that access, or set the subscription again with credentials that have it.',
    unfinished > 0 && ` ${plural(unfinished, 'delivered message is', 'delivered messages are')} not yet acknowledged.`,
  ];
}

/** @type {(subscription: Subscription) => View} */
function totals(subscription) {
  const { forward_to: queue, delivered, acked, gaps, last_read: lastRead, consumer } = subscription;
  return facts([
    ['State', stateBadges(subscription, subscription.topic)],
    ['Forwards to', queue && objectLink('queues', queue)],
    [queue ? 'Forwarded' : 'Delivered', count(delivered)],
    ['Acknowledged', !queue && count(acked)],
    ['Dead letters', deadLetterLink(subscription) || null],
    ['Gaps', gaps > 0 && count(gaps)],
    ['Last read', !queue && (lastRead ? relativeTime(lastRead) : 'never')],
    ['Consumer', ownerLink({ session: consumer })],
    ['Busy consumers', subscription.busy_consumers?.join(', ')],
  ]);
}

/** @type {(subscription: Subscription) => View} */
function settings({
  forward_to: queue,
  filter,
  mode,
  visibility,
  max_deliveries: most,
  dead_letter: deadName,
  created,
}) {
  return section(
    'Settings',
    facts([
      ['Key filter', filter ? name(filter) : 'none'],
      ['Mode', !queue && mode],
      ['Visibility timeout', !queue && visibility],
      ['Maximum deliveries', !queue && (most || 'unlimited')],
      ['Dead-letter topic', !queue && objectLink('topics', deadName)],
      ['Created', relativeTime(created)],
    ]),
  );
}
