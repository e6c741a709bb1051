// The list of topics: which subscription is behind, and by how much.

import { defineScreen } from '../../live/visit.js';
import { empty } from '../../ui/command.js';
import { bytes, count } from '../../ui/format.js';
import { listingHeading, listingView, loadListing, totalText } from '../../ui/listing.js';
import { problemBadges } from '../../ui/problems.js';
import { table } from '../../ui/table.js';
import { age, badge, name, objectLink, series } from '../../ui/text.js';
import { publishRequest } from './actions.js';
import { withFeeders } from './fed-queues.js';
import { withQueues } from './forwarding.js';
import { isCaughtUp, stateBadges, stateSentence, worstFirst } from './state.js';
import { subscriptionsOf } from './subscriptions.js';

/** @typedef {import('./forwarding.js').Subscription} Subscription */

/** The list reads the subscriptions of this many topics, with one request each. */
const EXPLAINED_TOPICS = 20;
/** A topic's row names this many subscriptions that are not caught up. */
const SHOWN_SUBSCRIPTIONS = 3;

export const listScreen = defineScreen({
  async load(reader, route) {
    /** @type {import('../../ui/listing.js').Listing<Schemas['Topic']>} */
    const own = await loadListing(reader, route, 'topics');
    const { listing, isComplete } = await withFeeders(
      reader,
      own,
      route.params.get('contains'),
      !route.params.has('cursor'),
    );

    // If the troubled topics are all known, the others are caught up without a read.
    const isChecked = isComplete && listing.attention.count === listing.troubled.length && !listing.attention.isPartial;
    const isSuspect = (/** @type {Schemas['Topic']} */ topic) =>
      !isChecked || listing.troubled.some((it) => it.name === topic.name);
    const suspects = listing.items.filter((it) => it.subscriptions > 0 && isSuspect(it)).map((it) => it.name);
    const pages = await Promise.all(suspects.slice(0, EXPLAINED_TOPICS).map((it) => subscriptionsOf(reader, it, null)));
    const unread = suspects.filter((_, index) => index >= pages.length || pages[index]?.next_cursor);

    const subscriptions = await withQueues(
      reader,
      pages.flatMap((page) => page?.items ?? []),
    );
    return { listing, isComplete, unread, troubled: worstFirst(subscriptions.filter((it) => !isCaughtUp(it))) };
  },

  dependsOn: (family) => family === 'topics' || family === 'queues',

  view({ listing, isComplete, unread, troubled }, { route }) {
    /** @type {(topic: Schemas['Topic']) => View} */
    const state = (topic) => {
      const marks = problemBadges(listing.problems, topic.name);
      const own = troubled.filter((it) => it.topic === topic.name).map((it) => [name(it.name), ': ', stateBadges(it)]);
      if (own.length + marks.length > 0) return [marks, series(own, SHOWN_SUBSCRIPTIONS)];
      if (unread.includes(topic.name)) return badge('idle', 'not checked');
      if (topic.subscriptions > 0) return badge('ok', 'caught up');
      return badge('idle', topic.pattern_subscriptions ? 'only pattern subscriptions' : 'no subscriptions');
    };
    return [
      listingHeading(
        'Topics',
        listing,
        listSentence(listing, troubled, route.params.has('contains')),
        !isComplete && ' Not all queues that topics may feed were checked.',
      ),
      listingView(listing, route, {
        attention: 'With lag or problems',
        empty: (prefix) => empty('Publish a message to create a topic:', publishRequest(`${prefix}orders`)),
        table: (topics) =>
          table('Topics', topics, (it) => it.name, [
            { label: 'Topic', cell: (it) => objectLink('topics', it.name) },
            { label: 'State', kind: 'wide', cell: state },
            { label: 'Subscriptions', kind: 'number', cell: (it) => count(it.subscriptions) },
            topics.some((it) => it.pattern_subscriptions) && {
              label: 'By pattern',
              kind: 'number',
              cell: (it) => count(it.pattern_subscriptions ?? 0),
            },
            { label: 'Messages', kind: 'number', cell: (it) => count(it.messages) },
            { label: 'Size', kind: 'number', cell: (it) => bytes(it.bytes) },
            { label: 'Oldest', kind: 'number', cell: (it) => it.first_time && age(it.first_time) },
          ]),
      }),
    ];
  },
});

/** @type {(listing: import('../../ui/listing.js').Listing<Schemas['Topic']>, troubled: Subscription[], isSearch: boolean) => View} */
function listSentence({ total, attention }, [worst], isSearch) {
  const noun = isSearch ? 'matching topic' : 'topic';
  const troubled = `${totalText(attention)} ${noun}${attention.count === 1 ? ' has' : 's have'} lag or problems.`;
  if (worst) return [stateSentence(worst), attention.count > 1 && ` ${troubled}`];
  if (attention.count > 0) return troubled;
  if (attention.isPartial) return `There are ${totalText(total)} ${noun}s, and not all of them were checked.`;
  if (total.count === 0) return `There are no ${noun}s.`;
  return `No subscription ${isSearch ? 'of a matching topic ' : ''}is behind.`;
}
