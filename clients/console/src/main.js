// Starts the console, and connects the address, the account, the change stream and the current screen.

import { account, forget, identify, logOut } from './api/account.js';
import { ApiError } from './api/http.js';
import { follow } from './live/follow.js';
import { Visit } from './live/visit.js';
import { href, parseRoute, setParams } from './router.js';
import { screenFor, titleOf, visibleSections } from './sections.js';
import { h, render } from './ui/dom.js';
import { shell } from './ui/shell.js';
import { signInForm } from './ui/sign-in.js';

const CHANGES = 'v1/changes?interval=250ms&heartbeat=5s';
const RETRY_MS = 2000;

const root = document.getElementById('app') ?? document.body;
/** @type {Visit | null} */
let visit = null;
/** What is shown while nobody is signed in. @type {(() => View) | null} */
let entrance = null;
/** Unsaved work that an expired sign-in interrupted. @type {{ visit: Visit, principal: string } | null} */
let interrupted = null;
/** @type {import('./ui/shell.js').Connection} */
const connection = { state: 'connecting', reason: '', since: 0, lacksLeader: false, isPaused: false };

/** @type {() => void} */
function redraw() {
  if (visit?.error instanceof ApiError && visit.error.status === 401) askToSignIn();
  else if (visit) render(root, shell(visit, connection, { togglePause, signOut }));
  else if (entrance) render(root, entrance());
}

/** @type {() => Promise<void>} */
async function start() {
  try {
    await identify(account.token);
    await navigate();
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    if (error.status === 401) {
      askToSignIn();
      return;
    }
    entrance = () => h('p.boot', { role: 'alert' }, `Cannot connect to Coracle: ${error.message}. Retrying.`);
    redraw();
    setTimeout(() => void start(), RETRY_MS);
  }
}

/** @type {(notice?: string) => void} */
function askToSignIn(notice = account.token === null ? '' : 'Your sign-in has expired or was revoked.') {
  if (visit && account.me && hasUnsavedWork()) interrupted = { visit, principal: account.me.principal };
  forget();
  closeDialog();
  visit?.stop();
  visit = null;
  follow(null);
  Object.assign(connection, { state: 'connecting', lacksLeader: false });
  document.title = 'Sign in · Coracle';
  entrance = signInForm(notice, redraw, () => void navigate());
  redraw();
  root.querySelector('input')?.focus();
}

/** @type {() => void} */
function signOut() {
  if (!mayLeave()) return;
  logOut().catch(() => {
    if (!account.me)
      askToSignIn('This tab is signed out, but the login could not be revoked. It lasts until it expires.');
  });
  askToSignIn('');
}

/** @type {() => void} */
function closeDialog() {
  document.querySelector('dialog')?.close();
}

/** @type {() => boolean} */
function hasUnsavedWork() {
  return visit?.screen.hasUnsavedWork?.(visit.local) ?? false;
}

/** @type {() => boolean} */
function mayLeave() {
  return !hasUnsavedWork() || confirm('Discard your unsaved changes?');
}

/** Shows the screen that the address names. @type {() => Promise<void>} */
async function navigate() {
  if (!account.me) return;
  const { hash } = location;
  const route = parseRoute(hash);
  const [home] = visibleSections();
  if (route.section === '' && home) {
    location.replace(href([home.name]));
    return;
  }
  const screen = await screenFor(route);
  // The user may have moved on, or been signed out, while the screen's modules were fetched.
  if (location.hash === hash) show(screen, route);
}

/** @type {(screen: import('./live/visit.js').AnyScreen, route: Route) => void} */
function show(screen, route) {
  if (!account.me) return;
  if (interrupted?.principal === account.me.principal) {
    visit = interrupted.visit;
    visit.error = null;
    reconnect();
  }
  interrupted = null;
  const previous = visit;
  if (previous?.screen === screen && href(previous.route.path) === href(route.path)) {
    previous.route = route;
    void previous.load();
  } else if (previous && !mayLeave()) {
    const { section, path, params } = previous.route;
    history.pushState(null, '', href([section, ...path], Object.fromEntries(params)));
    return;
  } else {
    previous?.stop();
    closeDialog();
    visit = new Visit(screen, route, redraw);
    visit.lacksLeader = connection.lacksLeader;
    void visit.load();
    connect();
    if (previous) root.querySelector('main')?.focus({ preventScroll: true });
    // On a phone, the navigation is one row that scrolls.
    root.querySelector('nav [aria-current]')?.scrollIntoView({ block: 'nearest', inline: 'center' });
    scrollTo(0, 0);
  }
  document.title = titleOf(route);
}

/** Follows the screen's stream, unless the tab is hidden or paused. @type {() => void} */
function connect() {
  if (!visit || !account.me) return;
  visit.isPaused = connection.isPaused || document.hidden;
  visit.lacksLeader = connection.lacksLeader;
  const { principal, token_name: tokenName = '' } = account.me;
  const path = visit.screen.stream?.path ?? CHANGES;
  follow(visit.isPaused ? null : { path, principal: `${principal} ${tokenName}`, token: account.token, notify });
  redraw();
}

/** Ends or resumes live updates after the tab was hidden, shown, paused or resumed. @type {() => void} */
function reconnect() {
  if (connection.state === 'live') connection.state = 'connecting';
  connection.lacksLeader = false;
  connect();
  visit?.invalidate();
}

/** @type {() => void} */
function togglePause() {
  connection.isPaused = !connection.isPaused;
  reconnect();
}

/** @type {(frame: import('./live/hub.js').Frame) => void} */
function notify(frame) {
  const before = connection.state;
  if (frame.type === 'rejected') {
    askToSignIn();
    return;
  }
  connection.lacksLeader = frame.lacksLeader ?? false;
  if (visit) visit.lacksLeader = connection.lacksLeader;
  if (frame.type === 'offline') {
    // A load gets the node's local copy, or shows that the user has lost access to the page.
    if (before !== 'offline') visit?.invalidate();
    if (before !== 'offline') connection.since = Date.now();
    connection.state = 'offline';
    connection.reason = frame.reason ?? '';
  } else {
    connection.state = 'live';
    visit?.notify(frame);
    // The node may have come back with other data at the same revision.
    if (before === 'offline') visit?.invalidate();
  }
  if (before !== connection.state || frame.summary) redraw();
}

addEventListener('hashchange', () => void navigate());
document.addEventListener('visibilitychange', reconnect);
addEventListener('pagehide', () => follow(null));
addEventListener('pageshow', reconnect);
addEventListener('performed', (event) => {
  if (!visit) return;
  visit.result = /** @type {CustomEvent<View>} */ (event).detail;
  // Later pages are read at the revision of the first, so they would still show what is now gone.
  if (visit.result && visit.route.params.has('cursor')) setParams({});
  else void visit.load();
  redraw();
});
addEventListener('beforeunload', (event) => {
  if (interrupted || hasUnsavedWork()) event.preventDefault();
});
addEventListener('keydown', (event) => {
  const search = root.querySelector('input[type=search]');
  const isTyping = event.target instanceof Element && event.target.matches('input, textarea, select');
  if (event.key !== '/' || event.ctrlKey || event.metaKey || isTyping || !(search instanceof HTMLElement)) return;
  event.preventDefault();
  search.focus();
});
// Ages such as "12 min" advance without a request.
setInterval(() => {
  if (!document.hidden && !connection.isPaused) redraw();
}, 1000);
// Fetch the first screen's modules while the node checks the credentials.
void screenFor(parseRoute(location.hash));
await start();
