// The Rate limits screens: which limit is used up, and when it is full again.

import { may } from '../api/account.js';
import { path } from '../api/http.js';
import { defineScreen } from '../live/visit.js';
import { href } from '../router.js';
import { empty } from '../ui/command.js';
import { confirmAction } from '../ui/confirm.js';
import { count, durationMs, elapsed, plural } from '../ui/format.js';
import { listingHeading, listingView, loadListing, totalText } from '../ui/listing.js';
import { actionButton } from '../ui/result.js';
import { table } from '../ui/table.js';
import { answer, facts, heading, meter, name, objectLink, relativeTime } from '../ui/text.js';

/** @typedef {Schemas['RateLimit']} RateLimit */

const list = defineScreen({
  /** @type {(reader: Reader, route: Route) => Promise<import('../ui/listing.js').Listing<RateLimit>>} */
  load: (reader, route) => loadListing(reader, route, 'rates'),

  dependsOn: (family, _, { params }) => family === 'rates' && !params.has('cursor'),

  view(listing, { route }) {
    const { items, total } = listing;
    const spent = items.find((it) => tokens(it) === 0);
    const noun = route.params.has('contains') ? 'matching rate limit' : 'rate limit';
    const inUse =
      total.count === 0 ? `No ${noun} is` : `${totalText(total)} ${noun}${total.count > 1 ? 's are' : ' is'}`;
    return [
      listingHeading(
        'Rate limits',
        listing,
        spent && [objectLink('rates', spent.name), ' is used up. '],
        inUse,
        ' in use.',
      ),
      listingView(listing, route, {
        attention: null,
        empty: (prefix) =>
          empty('A rate limit is listed from its first take until it has refilled. Take a token:', {
            method: 'POST',
            path: path`v1/rates/${`${prefix}mail`}/take`,
            params: { rate: '10/1h' },
          }),
        table: (limits) =>
          table('Rate limits', limits, (it) => it.name, [
            { label: 'Rate limit', cell: (it) => objectLink('rates', it.name) },
            { label: 'Tokens left', kind: 'wide', cell: tokenMeter },
            { label: 'Rate', kind: 'number', cell: (it) => it.rate },
            { label: 'Full again', kind: 'number', cell: fullAgain },
          ]),
      }),
    ];
  },
});

const detail = defineScreen({
  /** @type {(reader: Reader, route: Route) => Promise<RateLimit | null>} */
  load: (reader, { path: [rateName] }) => reader.find(path`v1/rates/${rateName}`),

  dependsOn: (family, changed, route) => family === 'rates' && (changed === null || changed === route.path[0]),

  view(limit, { route }) {
    const [rateName] = route.path;
    const actions = limit && may('purge', 'rates', rateName) && actionButton('Reset', () => reset(rateName));
    const title = heading(rateName, { parents: [['Rate limits', href(['rates'])]], actions });
    if (!limit) return [title, answer('This rate limit is not in use, so its bucket is full.')];
    const left = tokens(limit);
    return [
      title,
      answer(name(rateName), left === 0 ? ' is used up.' : ` has ${plural(left, 'token')} left.`),
      facts([
        ['Tokens left', tokenMeter(limit)],
        ['Rate', limit.rate],
        ['Full again', fullAgain(limit)],
      ]),
    ];
  },
});

/** @type {(route: Route) => import('../live/visit.js').AnyScreen} */
export function screenFor(route) {
  return route.path.length === 0 ? list : detail;
}

/** Tokens arrive without an event, so they are computed from the time left. @type {(limit: RateLimit) => number} */
function tokens({ rate, burst, remaining, full_at: fullAt }) {
  const [perPeriod, period] = rate.split('/');
  const lacking = Math.ceil((Math.max(-elapsed(fullAt), 0) * Number(perPeriod)) / durationMs(period));
  return Math.max(remaining, burst - lacking);
}

/** @type {(limit: RateLimit) => View} */
function tokenMeter(limit) {
  const left = tokens(limit);
  return [meter(left / limit.burst), `${count(left)} of ${count(limit.burst)}`];
}

/** @type {(limit: RateLimit) => View} */
function fullAgain({ full_at: fullAt }) {
  return elapsed(fullAt) < -1000 ? relativeTime(fullAt) : 'now';
}

/** @type {(rateName: string) => Promise<View>} */
async function reset(rateName) {
  await confirmAction({
    title: ['Reset the rate limit ', name(rateName), '?'],
    detail: 'Its bucket is full again at once, so clients can take another burst.',
    label: 'Reset',
    requests: () => [{ method: 'DELETE', path: path`v1/rates/${rateName}` }],
  });
  return null;
}
