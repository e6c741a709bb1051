// Lists the console's sections in the order of the navigation, and selects the screen for a route.
//
// A section's modules are fetched when it is first opened. Fetching all of them would more than double the startup time.

import { may } from './api/account.js';
import { defineScreen } from './live/visit.js';
import { shorten } from './ui/format.js';
import { answer, button, heading } from './ui/text.js';

/** @typedef {import('./live/visit.js').AnyScreen} AnyScreen */
/**
 * @typedef {object} Section
 * @property {string} name The first segment of its addresses.
 * @property {string} label
 * @property {string} [family] The resource type that a user must be able to read. Without it, the server filters.
 * @property {() => Promise<{ screenFor: (route: Route) => AnyScreen }>} module
 */

/** @type {Section[]} */
const SECTIONS = [
  { name: 'overview', label: 'Overview', family: 'cluster', module: () => import('./screens/overview.js') },
  { name: 'locks', label: 'Locks', family: 'locks', module: () => import('./screens/locks.js') },
  { name: 'semaphores', label: 'Semaphores', family: 'semaphores', module: () => import('./screens/semaphores.js') },
  { name: 'elections', label: 'Elections', family: 'elections', module: () => import('./screens/elections.js') },
  { name: 'queues', label: 'Queues', family: 'queues', module: () => import('./screens/queues.js') },
  { name: 'schedules', label: 'Schedules', family: 'schedules', module: () => import('./screens/schedules.js') },
  { name: 'rates', label: 'Rate limits', family: 'rates', module: () => import('./screens/rates.js') },
  { name: 'services', label: 'Services', family: 'services', module: () => import('./screens/services.js') },
  { name: 'keys', label: 'Keys', family: 'kv', module: () => import('./screens/keys.js') },
  { name: 'topics', label: 'Topics', family: 'topics', module: () => import('./screens/topics.js') },
  { name: 'sessions', label: 'Sessions', module: () => import('./screens/sessions.js') },
  { name: 'events', label: 'Events', module: () => import('./screens/events.js') },
];

const notFound = defineScreen({
  load: () => Promise.resolve(null),
  view: () => [heading('Not found'), answer('The console has no page at this address.')],
});

/** A browser remembers a failed import until the page is reloaded. */
const notFetched = defineScreen({
  load: () => Promise.resolve(null),
  view: () => [
    heading('Not loaded'),
    answer('This part of the console could not be fetched. The node may have been down or upgraded.'),
    button('Reload', () => location.reload()),
  ],
});

/** @type {() => Section[]} */
export function visibleSections() {
  return SECTIONS.filter(({ family }) => family === undefined || may('read', family));
}

/** @type {(route: Route) => Promise<AnyScreen>} */
export async function screenFor(route) {
  const section = SECTIONS.find(({ name }) => name === route.section);
  if (!section) return notFound;
  const module = await section.module().catch(() => null);
  return module?.screenFor(route) ?? notFetched;
}

/** @type {(route: Route) => string} */
export function titleOf({ section, path }) {
  const label = SECTIONS.find(({ name }) => name === section)?.label ?? 'Not found';
  return [...path.slice(0, 1).map((name) => shorten(name, 60)), label, 'Coracle'].join(' · ');
}
