// Finds the topics that forward into a queue that is in trouble. The server's `attention` filter omits them.

import { scopes } from '../../api/account.js';
import { path } from '../../api/http.js';
import { scan } from '../../ui/listing.js';
import { loadProblems } from '../../ui/problems.js';
import { readSources } from '../queues/neighbors.js';
import { isDeadLetterName, withoutDeadSuffix } from '../queues/reads.js';
import { queueFindings } from './state.js';

/** @typedef {import('../../ui/listing.js').Listing<Schemas['Topic']>} Listing */
/** @typedef {import('../../ui/listing.js').Page<Schemas['Queue']>} Queues */
/**
 * @typedef {object} Feeders
 * @property {Listing} listing The listing, with these topics among the troubled ones.
 * @property {boolean} isComplete Whether all queues were checked.
 */

const MAX_LISTED_QUEUES = 1000;
/** Each of these prefixes, queues and topics costs a request. */
const MAX_READS = 20;

/** @type {(reader: Reader, listing: Listing, contains: string | null, isFirstPage: boolean) => Promise<Feeders>} */
export async function withFeeders(reader, listing, contains, isFirstPage) {
  if (listing.total.count === 0) return { listing, isComplete: true };

  const queues = await troubledQueues(reader);
  const sources = await Promise.all(queues.names.slice(0, MAX_READS).map((it) => readSources(reader, it)));
  const names = [...new Set(sources.flatMap((list) => list.items.map((it) => it.topic)))].filter(
    (name) =>
      name.startsWith(listing.prefix ?? '') &&
      name.toLowerCase().includes(contains?.toLowerCase() ?? '') &&
      !listing.troubled.some((it) => it.name === name),
  );
  const topics = await Promise.all(names.slice(0, MAX_READS).map((it) => readTopic(reader, listing, it)));
  const added = topics.filter((it) => it !== null);

  return {
    listing: including(listing, added, isFirstPage),
    isComplete:
      queues.isComplete &&
      Math.max(queues.names.length, names.length) <= MAX_READS &&
      sources.every((it) => it.items.length === it.total),
  };
}

/** @type {(reader: Reader) => Promise<{ names: string[], isComplete: boolean }>} */
async function troubledQueues(reader) {
  const prefixes = scopes('read', 'queues').prefixes.slice(0, MAX_READS);
  /** @type {Queues[]} */
  const pages = await Promise.all(
    prefixes.map((it) => scan(reader, 'v1/queues', { prefix: it || null, limit: MAX_LISTED_QUEUES })),
  );
  const queues = pages.flatMap((page) => page.items);
  const dropping = prefixes.filter((prefix) => queues.some((it) => it.dropped && it.name.startsWith(prefix)));
  const problems = await Promise.all(
    dropping.map((it) => loadProblems(reader, { family: 'queues', prefix: it || null })),
  );
  const losses = problems.flatMap((it) => it.items).filter((it) => it.lost);

  const troubled = queues.filter((queue) => {
    const lost = losses.find((it) => it.name === queue.name)?.lost;
    return isDeadLetterName(queue.name)
      ? queue.length > 0
      : queueFindings({ queue, dead: queue.dead, lost }).length > 0;
  });
  return {
    // An unconfigured queue is not listed while it is empty, but its dead-letter queue is.
    names: [...new Set(troubled.map((it) => withoutDeadSuffix(it.name)))],
    isComplete:
      prefixes.includes('') &&
      pages.every((page) => !page.next_cursor) &&
      problems.every((it) => it.items.length === it.total),
  };
}

/** @type {(reader: Reader, listing: Listing, topic: string) => Promise<Schemas['Topic'] | null>} */
async function readTopic(reader, listing, topic) {
  return listing.items.find((it) => it.name === topic) ?? (await reader.find(path`v1/topics/${topic}`));
}

/** @type {(listing: Listing, added: Schemas['Topic'][], isFirstPage: boolean) => Listing} */
function including(listing, added, isFirstPage) {
  const troubled = [...listing.troubled, ...added];
  const others = listing.items.filter((item) => !troubled.some((it) => it.name === item.name));

  // If only some troubled topics were read, the count may include the added ones already.
  const { count, isPartial } = listing.attention;
  const hasUnread = count > listing.troubled.length;

  return {
    ...listing,
    troubled,
    items: isFirstPage ? [...troubled, ...others] : listing.items,
    attention: { count: Math.max(count, troubled.length), isPartial: isPartial || (hasUnread && added.length > 0) },
  };
}
