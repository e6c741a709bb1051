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
import { covers, isPattern } from './patterns.js';
import { byLag, lagSentence, lagText, subscriptionsOf } from './subscriptions.js';

/** @typedef {import('../../api/http.js').Schemas} Schemas */
/** @typedef {Schemas['Subscription']} Subscription */
/** @typedef {import('../../ui/dom.js').View} View */

/** The list reads the subscriptions of this many topics, with one request each. */
const EXPLAINED_TOPICS = 10;

export const listScreen = defineScreen({
  async load(reader, route) {
    /** @type {import('../../ui/listing.js').Listing<Schemas['Topic']>} */
    const own = await loadListing(reader, route, 'topics');
    const feeders = await withFeeders(reader, own, route.params.get('contains'), !route.params.has('cursor'));

    const pages = await Promise.all(
      feeders.listing.troubled.slice(0, EXPLAINED_TOPICS).map((it) => subscriptionsOf(reader, it.name, null)),
    );
    const subscriptions = await withQueues(
      reader,
      pages.flatMap((page) => page?.items ?? []),
    );
    return { ...feeders, behind: byLag(subscriptions).filter((it) => it.lag > 0) };
  },

  dependsOn: (family) => family === 'topics' || family === 'queues',

  view({ listing, behind, withDeadLetters, isComplete }, { route }) {
    const troubled = new Set(listing.troubled.map((it) => it.name));
    const patterns = listing.items.map((it) => it.name).filter((it) => isPattern(it));
    const hasAllPatterns = listing.prefix === '' && !listing.next && route.params.size === 0;

    /** @type {(topic: Schemas['Topic']) => View} */
    const state = (topic) => {
      const slowest = behind.find((it) => it.topic === topic.name);
      const dead = withDeadLetters.has(topic.name) ? [badge('warn', 'dead letters in its queue'), ' '] : [];
      const marks = [...problemBadges(listing.problems, topic.name), ...dead];
      if (slowest) return [marks, badge('idle', 'behind'), ': ', name(slowest.name), ` by ${lagText(slowest)}`];
      if (troubled.has(topic.name)) return marks.length > 0 ? marks : badge('idle', 'behind');

      const matching = isPattern(topic.name) ? [] : patterns.filter((it) => covers(it, topic.name));
      if (matching.length > 0) return ['matched by ', series(matching.map((it) => objectLink('topics', it)))];
      if (topic.subscriptions === 0)
        return badge('idle', hasAllPatterns ? 'no subscriptions' : 'no direct subscriptions');
      const isChecked = isComplete && listing.attention.count === troubled.size && !listing.attention.isPartial;
      return isChecked && badge('ok', 'caught up');
    };
    return [
      listingHeading(
        'Topics',
        listing,
        listSentence(listing, behind, route.params.has('contains')),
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
            { label: 'Messages', kind: 'number', cell: (it) => count(it.messages) },
            { label: 'Size', kind: 'number', cell: (it) => bytes(it.bytes) },
            { label: 'Oldest', kind: 'number', cell: (it) => it.first_time && age(it.first_time) },
          ]),
      }),
    ];
  },
});

/** @type {(listing: import('../../ui/listing.js').Listing<Schemas['Topic']>, behind: Subscription[], isSearch: boolean) => View} */
function listSentence({ total, attention }, [worst], isSearch) {
  const noun = isSearch ? 'matching topic' : 'topic';
  const troubled = `${totalText(attention)} ${noun}${attention.count === 1 ? ' has' : 's have'} lag or problems.`;
  if (worst) return [lagSentence(worst, true), attention.count > 1 && ` ${troubled}`];
  if (attention.count > 0) return troubled;
  if (attention.isPartial) return `There are ${totalText(total)} ${noun}s, and not all of them were checked.`;
  if (total.count === 0) return `There are no ${noun}s.`;
  return `No subscription ${isSearch ? 'of a matching topic ' : ''}is behind.`;
}
