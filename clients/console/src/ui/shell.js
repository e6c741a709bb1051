// Draws what surrounds every screen: the navigation, the connection's state, and errors.

import { account } from '../api/account.js';
import { ApiError } from '../api/http.js';
import { href, hrefWith } from '../router.js';
import { visibleSections } from '../sections.js';
import { h } from './dom.js';
import { duration } from './format.js';
import { badge, button, name, notice } from './text.js';

/** @typedef {import('../live/visit.js').Visit} Visit */
/**
 * @typedef {object} Connection
 * @property {'connecting' | 'live' | 'offline'} state
 * @property {string} reason Why it is offline.
 * @property {number} since When it went offline, by the local clock.
 * @property {boolean} lacksLeader Whether it is offline only because the node has no leader.
 * @property {boolean} isPaused
 */

/** The visits whose view has thrown an error, which is logged only once. @type {WeakSet<Visit>} */
const broken = new WeakSet();

/** @type {(visit: Visit, connection: Connection, actions: { togglePause: () => void, signOut: () => void }) => View} */
export function shell(visit, connection, { togglePause, signOut }) {
  const links = visibleSections().map((section) =>
    h(
      'a',
      { href: href([section.name]), 'aria-current': section.name === visit.route.section && 'page' },
      section.label,
    ),
  );
  const isOffline = connection.state === 'offline' && !connection.isPaused;
  const failure = visit.error instanceof ApiError && visit.error.isTemporary ? null : visit.error;
  const isForbidden = failure instanceof ApiError && failure.status === 403;
  // The data on the screen was loaded for other filters than the address has now.
  const isSuperseded = visit.loaded !== null && visit.loaded.route !== visit.route;
  const isLoading = !visit.error && (!visit.loaded || isSuperseded);
  const closeResult = () => {
    visit.result = null;
    visit.redraw();
  };
  return [
    h('button.skip', { type: 'button', onclick: () => document.querySelector('main')?.focus() }, 'Skip to content'),
    h(
      'header.sidebar',
      null,
      h('a.brand', { href: '#/' }, h('img', { src: 'console/icon.svg', alt: '', width: 22, height: 22 }), 'Coracle'),
      h('nav', { 'aria-label': 'Sections' }, links),
      h(
        'div.connection',
        null,
        h('span', { role: 'status' }, connectionBadge(connection)),
        h(
          'button.quiet',
          { type: 'button', onclick: togglePause },
          connection.isPaused ? 'Resume updates' : 'Pause updates',
        ),
      ),
      h(
        'div.account',
        null,
        account.me?.closed && name(account.me.principal),
        account.token !== null && h('button.quiet', { type: 'button', onclick: signOut }, 'Sign out'),
        h('a', { href: 'docs/operations/console' }, 'Manual'),
      ),
    ),
    h(
      'main',
      { key: 'main', tabindex: -1, class: isSuperseded && 'superseded', 'aria-busy': String(isLoading) },
      h(
        'div.notices',
        null,
        h(
          'div',
          { role: 'alert' },
          isOffline && !isForbidden ? offlineNotice(visit, connection) : loadNotice(visit),
          failure && failureNotice(failure, visit),
        ),
        h('div.result', { role: 'status' }, visit.result, visit.result && button('Close', closeResult, 'quiet')),
      ),
      // A page that cannot be loaded again is still useful, unless the user has lost access to it.
      !isForbidden &&
        h('div.screen', { key: href([visit.route.section, ...visit.route.path]) }, screenView(visit, isOffline)),
      isLoading && h('p.loading', null, isSuperseded ? 'Searching…' : 'Loading…'),
    ),
  ];
}

/** A view that fails must not freeze the page, which would keep old data under "Live". @type {(visit: Visit, isOffline: boolean) => View} */
function screenView(visit, isOffline) {
  try {
    return visit.view(isOffline);
  } catch (error) {
    if (!broken.has(visit)) reportError(error);
    broken.add(visit);
    return notice('bad', `The console failed to draw this page: ${String(error)}`);
  }
}

/** @type {(connection: Connection) => View} */
function connectionBadge({ state, isPaused }) {
  if (isPaused) return badge('warn', 'Paused');
  if (state === 'offline') return badge('bad', 'Disconnected');
  return state === 'live' ? badge('ok', 'Live') : badge('idle', 'Connecting');
}

/** @type {(visit: Visit, connection: Connection) => View} */
function offlineNotice(visit, { reason, since }) {
  return notice(
    'bad',
    h('strong', null, 'Disconnected'),
    // The ticking duration is hidden from screen readers, which would announce every change.
    h('span', { 'aria-hidden': 'true' }, ` for ${duration(Date.now() - since)}`),
    `: ${reason}. `,
    visit.loaded?.isStale
      ? "This is the node's local copy, which may be out of date. "
      : 'This page may be out of date. ',
    'Reconnecting automatically. If this node stays down, open the console of another node.',
  );
}

/** @type {(visit: Visit) => View} */
function loadNotice({ error, loaded }) {
  if (error instanceof ApiError && error.isTemporary)
    return notice('warn', `Cannot update this page: ${error.message}. Retrying.`);
  return (
    loaded?.isStale &&
    notice('warn', 'The node cannot reach a leader. This is its local copy, which may be out of date.')
  );
}

/** @type {(error: Error, visit: Visit) => View} */
function failureNotice(error, { route }) {
  if (!(error instanceof ApiError)) return notice('bad', `The console failed to load this page: ${error.message}`);
  if (route.params.has('cursor') && [400, 410].includes(error.status)) {
    return notice(
      'warn',
      error.status === 410 ? 'This page of the list has expired. ' : `Cannot load this page: ${error.message}. `,
      h('a', { href: hrefWith(route, {}) }, 'Go to the first page'),
      '.',
    );
  }
  const explanation = error.problem.code && h('a', { href: `problems/${encodeURIComponent(error.code)}` }, error.code);
  return notice(
    'bad',
    error.status === 403 ? 'You may not see this page: ' : 'Cannot load this page: ',
    error.message,
    ' ',
    explanation,
  );
}
