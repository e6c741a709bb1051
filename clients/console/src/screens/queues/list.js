// The list of queues, with what holds each of them up.

import { path } from '../../api/http.js';
import { defineScreen } from '../../live/visit.js';
import { href } from '../../router.js';
import { empty } from '../../ui/command.js';
import { h } from '../../ui/dom.js';
import { count, plural } from '../../ui/format.js';
import { listingHeading, listingView, loadListing } from '../../ui/listing.js';
import { labelOf, problemBadges, problemsOf } from '../../ui/problems.js';
import { table } from '../../ui/table.js';
import { age, badge, objectLink } from '../../ui/text.js';
import { backlogBar, backlogLegend, backlogSize } from './backlog.js';
import { deadSentence, diagnose, missingItems } from './diagnosis.js';
import { isDeadLetterName } from './reads.js';

/** @typedef {import('./reads.js').Queue} Queue */

export const listScreen = defineScreen({
  /** @type {(reader: Reader, route: Route) => Promise<import('../../ui/listing.js').Listing<Queue>>} */
  load: (reader, route) => loadListing(reader, route, 'queues'),

  dependsOn: (family, _, { params }) => family === 'queues' && !params.has('cursor'),

  view(listing, { route }) {
    const isComplete = !listing.next && !['cursor', 'contains', 'show'].some((it) => route.params.has(it));
    const calm =
      isComplete && listing.total.count === 0
        ? 'There are no queues.'
        : `No queue ${isComplete ? '' : 'on this page '}is stuck.`;
    return [
      listingHeading('Queues', listing, worstSentence(listing) ?? calm),
      listingView(listing, route, {
        attention: 'With problems or paused',
        empty: (prefix) => empty('Send a message to create a queue:', sendRequest(`${prefix}mail`)),
        table: (queues) => [queueTable(queues, listing.problems), backlogLegend()],
      }),
    ];
  },
});

/** @type {(queueName: string) => import('../../api/http.js').Request} */
export function sendRequest(queueName) {
  return { method: 'POST', path: path`v1/queues/${queueName}/messages`, body: 'hello' };
}

/**
 * Prefers the worst problem, then a queue that is held up, then dead letters, then a barrier that holds items.
 * @type {(listing: import('../../ui/listing.js').Listing<Queue>) => View}
 */
function worstSentence({ items, problems }) {
  const worst = items.find((it) => it.name === problems.items[0]?.name);
  const queues = worst ? [worst] : items;
  const troubles = queues.flatMap((queue) => {
    const finding = diagnose(queue).find((it) => it.isObstacle);
    return finding ? [{ queue, finding }] : [];
  });
  const dying = queues.find((it) => it.dead > 0);
  const stuck = troubles.find(({ queue }) => !dying || !isDeadLetterName(queue.name));
  const queue = worst ?? stuck?.queue ?? dying ?? queues.find((it) => it.filling?.items);
  if (!queue) return null;
  const { sentence } = stuck?.finding ?? diagnose(queue)[0];
  const dead =
    queue.dead > 0 &&
    deadSentence({ queueName: queue.name, queue, deadName: queue.dead_letter ?? null, dead: queue.dead });
  return [objectLink('queues', queue.name), ' ', sentence, dead && [' ', dead]];
}

/** @type {(queues: Queue[], problems: import('../../ui/problems.js').Problems) => View} */
function queueTable(queues, problems) {
  const scale = Math.max(...queues.map(backlogSize));
  /** @type {(queue: Queue) => View} */
  const state = (queue) => {
    const missing = queue.filling && missingItems(queue.filling);
    const labels = problemsOf(problems, queue.name).map(labelOf);
    const isShown = (/** @type {import('./diagnosis.js').Finding} */ it) =>
      labels.length === 0 || (it.tone !== 'ok' && !labels.includes(it.label));
    return [
      problemBadges(problems, queue.name),
      diagnose(queue)
        .filter(isShown)
        .map(({ tone, label }, index) => [index > 0 && ' ', badge(tone, label)]),
      missing && [', ', missing],
    ];
  };
  /** @type {(queue: Queue) => View} */
  const dead = ({ name, dead }) =>
    dead > 0
      ? h(
          'a',
          { href: href(['queues', name], { state: 'dead' }), 'aria-label': plural(dead, 'dead letter') },
          badge('bad', count(dead)),
        )
      : 0;
  return table('Queues', queues, (it) => it.name, [
    { label: 'Queue', cell: (it) => objectLink('queues', it.name) },
    { label: 'State', kind: 'wide', cell: state },
    { label: 'Backlog', kind: 'tight', cell: (it) => backlogBar(it, scale) },
    { label: 'Messages', kind: 'number', cell: (it) => count(it.length) },
    { label: 'Ready', kind: 'number', cell: (it) => count(it.ready) },
    { label: 'In flight', kind: 'number', cell: (it) => count(it.in_flight) },
    { label: 'Dead letters', kind: 'number', cell: dead },
    { label: 'Idle consumers', kind: 'number', cell: (it) => count(it.waiting) },
    { label: 'Oldest', kind: 'number', cell: (it) => it.oldest && age(it.oldest) },
  ]);
}
