// Lists the console's sections in the order of the navigation, and selects the screen for a route.

import { may } from './api/account.js';
import { defineScreen } from './live/visit.js';
import { electionsScreen } from './screens/elections.js';
import { eventsScreen } from './screens/events.js';
import { keysScreen } from './screens/keys.js';
import { locksScreen } from './screens/locks.js';
import { overviewScreen } from './screens/overview.js';
import { queuesScreen } from './screens/queues.js';
import { semaphoresScreen } from './screens/semaphores.js';
import { servicesScreen } from './screens/services.js';
import { sessionsScreen } from './screens/sessions.js';
import { topicsScreen } from './screens/topics.js';
import { shorten } from './ui/format.js';
import { answer, heading } from './ui/text.js';

/** @typedef {import('./router.js').Route} Route */
/** @typedef {import('./live/visit.js').AnyScreen} AnyScreen */
/**
 * @typedef {object} Section
 * @property {string} name The first segment of its addresses.
 * @property {string} label
 * @property {string} [family] The resource type that a user must be able to read. Without it, the server filters.
 * @property {(route: Route) => AnyScreen} screen
 */

/** @type {Section[]} */
const SECTIONS = [
  { name: 'overview', label: 'Overview', family: 'cluster', screen: overviewScreen },
  { name: 'locks', label: 'Locks', family: 'locks', screen: locksScreen },
  { name: 'semaphores', label: 'Semaphores', family: 'semaphores', screen: semaphoresScreen },
  { name: 'elections', label: 'Elections', family: 'elections', screen: electionsScreen },
  { name: 'queues', label: 'Queues', family: 'queues', screen: queuesScreen },
  { name: 'services', label: 'Services', family: 'services', screen: servicesScreen },
  { name: 'keys', label: 'Keys', family: 'kv', screen: keysScreen },
  { name: 'topics', label: 'Topics', family: 'topics', screen: topicsScreen },
  { name: 'sessions', label: 'Sessions', screen: sessionsScreen },
  { name: 'events', label: 'Events', screen: eventsScreen },
];

const notFound = defineScreen({
  load: () => Promise.resolve(null),
  view: () => [heading('Not found'), answer('The console has no page at this address.')],
});

/** @type {() => Section[]} */
export function visibleSections() {
  return SECTIONS.filter(({ family }) => family === undefined || may('read', family));
}

/** @type {(route: Route) => AnyScreen} */
export function screenFor(route) {
  return SECTIONS.find(({ name }) => name === route.section)?.screen(route) ?? notFound;
}

/** @type {(route: Route) => string} */
export function titleOf({ section, path }) {
  const label = SECTIONS.find(({ name }) => name === section)?.label ?? 'Not found';
  return [...path.slice(0, 1).map((name) => shorten(name, 60)), label, 'Coracle'].join(' · ');
}
