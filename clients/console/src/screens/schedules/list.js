// The list of schedules, with the next time and the latest run of each.

import { path } from '../../api/http.js';
import { defineScreen } from '../../live/visit.js';
import { empty } from '../../ui/command.js';
import { listingHeading, listingView, loadListing, totalText } from '../../ui/listing.js';
import { problemBadges } from '../../ui/problems.js';
import { table } from '../../ui/table.js';
import { objectLink, relativeTime } from '../../ui/text.js';
import { dueTime, runBadge, stateBadge, statusSentence, target, timing } from './status.js';

/** @typedef {import('./status.js').Schedule} Schedule */
/** @typedef {import('../../ui/listing.js').Listing<Schedule>} Listing */

export const listScreen = defineScreen({
  /** @type {(reader: Reader, route: Route) => Promise<Listing>} */
  load: (reader, route) => loadListing(reader, route, 'schedules'),

  dependsOn: (family, _, { params }) => family === 'schedules' && !params.has('cursor'),

  view: (listing, { route }) => [
    listingHeading('Schedules', listing, listSentence(listing, route.params.has('contains'))),
    listingView(listing, route, {
      attention: 'Blocked, stuck, failed or missed',
      empty: (prefix) => empty('Create a schedule:', createRequest(`${prefix}nightly`)),
      table: (schedules) => scheduleTable(schedules, listing),
    }),
  ],
});

/** @type {(scheduleName: string) => import('../../api/http.js').Request} */
export function createRequest(scheduleName) {
  return { method: 'PUT', path: path`v1/schedules/${scheduleName}`, body: '{"cron":"12 3 * * *"}' };
}

/** @type {(listing: Listing, isSearch: boolean) => View} */
function listSentence({ troubled, total, attention }, isSearch) {
  const noun = isSearch ? 'matching schedule' : 'schedule';
  const worst = troubled.at(0);
  if (worst) {
    const all = attention.count > 1 && ` In all, ${totalText(attention)} ${noun}s need attention.`;
    return [objectLink('schedules', worst.name), ' ', statusSentence(worst), all];
  }
  if (attention.count > 0) return `Some ${noun}s need attention.`;
  if (attention.isPartial) return `There are ${totalText(total)} ${noun}s, and not all of them were checked.`;
  if (total.count === 0) return `There are no ${noun}s.`;
  return `No ${noun} is blocked, or has failed or missed its latest run.`;
}

/** @type {(schedules: Schedule[], listing: Listing) => View} */
function scheduleTable(schedules, { problems }) {
  return table('Schedules', schedules, (it) => it.name, [
    { label: 'Schedule', cell: (it) => objectLink('schedules', it.name) },
    { label: 'State', kind: 'tight', cell: (it) => problemBadges(problems, it.name)[0] ?? stateBadge(it) },
    { label: 'Timing', cell: (it) => timing(it.config) },
    { label: 'Target', cell: (it) => target(it.config) },
    {
      label: 'Latest run',
      kind: 'tight',
      cell: ({ runs: [run] }) => run && [runBadge(run), ' ', relativeTime(run.ended ?? run.time)],
    },
    { label: 'Next', kind: 'number', cell: ({ next: [next] }) => next && dueTime(next) },
  ]);
}
