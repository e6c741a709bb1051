// The Services screens: which instances are healthy, and why is this one not picked.

import { defineScreen } from '../live/visit.js';
import { count, plural } from '../ui/format.js';
import { listingHeading, listingView, loadListing, totalText } from '../ui/listing.js';
import { problemBadges, problemsOf } from '../ui/problems.js';
import { table } from '../ui/table.js';
import { badge, meter, objectLink } from '../ui/text.js';
import { instanceScreen, registration, serviceScreen } from './services/service.js';

/** @typedef {Schemas['Service']} Service */
/** @typedef {import('../ui/listing.js').Listing<Service>} Listing */

const list = defineScreen({
  /** @type {(reader: Reader, route: Route) => Promise<Listing>} */
  load: (reader, route) => loadListing(reader, route, 'services'),

  dependsOn: (family) => family === 'services',

  view: (listing, { route }) => [
    listingHeading('Services', listing, listSentence(listing, route.params.has('contains'))),
    listingView(listing, route, {
      attention: 'With problems or unhealthy instances',
      empty: (prefix) => registration(`${prefix}web`),
      table: (services) => serviceTable(services, listing),
    }),
  ],
});

/** @type {(route: Route) => import('../live/visit.js').AnyScreen} */
export function screenFor(route) {
  return [list, serviceScreen][route.path.length] ?? instanceScreen;
}

/** @type {(service: Service) => number} */
function healthyFraction({ healthy, instances }) {
  return healthy / Math.max(instances, 1);
}

/** @type {(listing: Listing, isSearch: boolean) => View} */
function listSentence({ total, attention, troubled, items }, isSearch) {
  const worst = troubled[0] ?? items.find((it) => it.instances === 0);
  const noun = isSearch ? 'matching service' : 'service';
  if (total.count === 0 && !total.isPartial) return `There are no ${noun}s.`;
  const all = `${totalText(total)} ${noun}${total.count === 1 ? '' : 's'}`;
  if (!worst)
    return attention.isPartial
      ? `There are ${all}, and not all of them were checked.`
      : `All instances of ${all} are healthy.`;
  return [
    objectLink('services', worst.name),
    worst.instances === 0
      ? ' has no instances.'
      : ` has ${count(worst.healthy)} of ${plural(worst.instances, 'instance')} healthy.`,
    attention.count > 1 && ` ${totalText(attention)} of ${all} have problems or unhealthy instances.`,
  ];
}

/** @type {(services: Service[], listing: Listing) => View} */
function serviceTable(services, { problems }) {
  /** @type {(service: Service) => View} */
  const state = ({ name, healthy, instances }) => {
    const [problem] = problemBadges(problems, name);
    if (problem) return problem;
    if (instances === 0) return badge('idle', 'no instances');
    return healthy < instances ? badge('idle', `${count(instances - healthy)} not in service`) : badge('ok', 'healthy');
  };
  /** @type {(service: Service) => import('../ui/text.js').Tone} */
  const tone = ({ name }) => (problemsOf(problems, name).length > 0 ? 'warn' : 'ok');
  return table('Services', services, (it) => it.name, [
    { label: 'Service', cell: (it) => objectLink('services', it.name) },
    { label: 'State', kind: 'tight', cell: state },
    {
      label: 'Healthy',
      kind: 'tight',
      cell: (it) => [meter(healthyFraction(it), tone(it)), `${count(it.healthy)} of ${count(it.instances)}`],
    },
    { label: 'Ejected', kind: 'number', cell: (it) => it.ejected > 0 && count(it.ejected) },
    { label: 'Permanent', kind: 'number', cell: ({ permanent = 0 }) => permanent > 0 && count(permanent) },
  ]);
}
