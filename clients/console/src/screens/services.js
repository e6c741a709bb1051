// The Services screens: which instances are healthy, and why is this one not picked.

import { defineScreen } from '../live/visit.js';
import { count, plural } from '../ui/format.js';
import { listingHeading, listingView, loadListing, totalText } from '../ui/listing.js';
import { table } from '../ui/table.js';
import { badge, meter, objectLink } from '../ui/text.js';
import { instanceScreen, registration, serviceScreen } from './services/service.js';

/** @typedef {import('../api/http.js').Schemas['Service']} Service */
/** @typedef {import('../ui/listing.js').Listing<Service>} Listing */
/** @typedef {import('../ui/dom.js').View} View */
/** @typedef {import('../router.js').Route} Route */

const list = defineScreen({
  /** @type {(reader: import('../api/reader.js').Reader, route: Route) => Promise<Listing>} */
  load: (reader, route) => loadListing(reader, route, 'services'),

  dependsOn: (family) => family === 'services',

  view: (listing, { route }) => [
    listingHeading('Services', listing, listSentence(listing, route.params.has('contains'))),
    listingView(listing, route, {
      attention: 'Not fully healthy',
      empty: (prefix) => registration(`${prefix}web`),
      table: serviceTable,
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
function listSentence({ total, attention, troubled }, isSearch) {
  const noun = isSearch ? 'matching service' : 'service';
  if (total.count === 0 && !total.isPartial) return `There are no ${noun}s.`;
  const all = `${totalText(total)} ${noun}${total.count === 1 ? '' : 's'}`;
  const [worst] = [...troubled].sort((a, b) => healthyFraction(a) - healthyFraction(b) || b.instances - a.instances);
  if (!worst)
    return attention.isPartial
      ? `There are ${all}, and not all of them were checked.`
      : `All instances of ${all} are healthy.`;
  return [
    objectLink('services', worst.name),
    worst.instances === 0
      ? ' has no instances.'
      : ` has ${count(worst.healthy)} of ${plural(worst.instances, 'instance')} healthy.`,
    attention.count > 1 && ` ${totalText(attention)} of ${all} are not fully healthy.`,
  ];
}

/** @type {(service: Service) => [tone: import('../ui/text.js').Tone, label: string]} */
function stateOf({ healthy, instances }) {
  if (healthy === 0) return ['bad', instances === 0 ? 'no instances' : 'no healthy instance'];
  return healthy < instances ? ['warn', `${count(instances - healthy)} unhealthy`] : ['ok', 'healthy'];
}

/** @type {(services: Service[]) => View} */
function serviceTable(services) {
  return table('Services', services, (it) => it.name, [
    { label: 'Service', cell: (it) => objectLink('services', it.name) },
    { label: 'State', kind: 'tight', cell: (it) => badge(...stateOf(it)) },
    {
      label: 'Healthy',
      kind: 'tight',
      cell: (it) => [meter(healthyFraction(it), stateOf(it)[0]), `${count(it.healthy)} of ${count(it.instances)}`],
    },
    { label: 'Ejected', kind: 'number', cell: (it) => it.ejected > 0 && count(it.ejected) },
    { label: 'Permanent', kind: 'number', cell: ({ permanent = 0 }) => permanent > 0 && count(permanent) },
  ]);
}
