// Knows who is signed in, and what they may see.
//
// The token stays in the tab's `sessionStorage`. There is no cookie, so other sites cannot send requests as the user.
// The permissions here only decide what to offer; the server checks every request.

import { ApiError, ROOT, isPassword, readJson, send } from './http.js';

const TIMEOUT_MS = 15_000;
/** A login that takes longer is probably waiting for a leader. */
const LOGIN_TIMEOUT_MS = 5000;
/** Clusters behind one proxy share an origin, and must not receive each other's tokens. */
const STORAGE_KEY = `coracle-token:${ROOT.pathname}`;

export const account = {
  /** A token or, after a sign-in without a leader, `Basic` and the encoded password. @type {string | null} */
  token: storage()?.getItem(STORAGE_KEY) ?? null,
  /** `null` until the server has accepted the credentials. @type {Schemas['Me'] | null} */
  me: null,
};

/** Returns `null` if the browser blocks storage. A sign-in then lasts until a reload. @type {() => Storage | null} */
function storage() {
  try {
    return sessionStorage;
  } catch {
    return null;
  }
}

/**
 * Asks the server whose token this is, and uses it from now on. Without a token, a client certificate may apply.
 * @type {(token: string | null) => Promise<void>}
 */
export async function identify(token) {
  // A stale read works without a leader, which is when the console is needed most.
  const request = { path: 'v1/auth/me', params: { consistency: 'stale' } };
  const me = await readJson(await send(request, token, AbortSignal.timeout(TIMEOUT_MS)));
  account.me = /** @type {Schemas['Me']} */ (me);
  account.token = token;
  if (token !== null && !isPassword(token)) storage()?.setItem(STORAGE_KEY, token);
}

/** @type {(user: string, password: string) => Promise<void>} */
export async function logIn(user, password) {
  const request = { method: 'POST', path: 'v1/auth/login', body: JSON.stringify({ user, password }) };
  let token;
  try {
    const response = await send(request, null, AbortSignal.timeout(LOGIN_TIMEOUT_MS));
    ({ token } = /** @type {Schemas['LoggedIn']} */ (await readJson(response)));
  } catch (error) {
    const isUnavailable = error instanceof ApiError && (error.status === 0 || error.status >= 500);
    if (!isUnavailable || user.includes(':')) throw error;
    // A login is a write. Without a leader, each request carries the password, which stays in memory only.
    token = `Basic ${btoa(String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`)))}`;
  }
  await identify(token);
}

/** @type {() => void} */
export function forget() {
  account.token = account.me = null;
  storage()?.removeItem(STORAGE_KEY);
}

/** Forgets the token, and revokes it if it came from a password. @type {() => Promise<void>} */
export async function logOut() {
  const { token, me } = account;
  forget();
  if (me?.principal.startsWith('user:') && !me.token_name && !isPassword(token)) {
    await send({ method: 'POST', path: 'v1/auth/logout' }, token, AbortSignal.timeout(TIMEOUT_MS));
  }
}

/**
 * Returns the name prefixes, exact names and key ranges of a resource type on which the user has a verb.
 * @type {(verb: string, family: string) => { prefixes: string[], names: string[], ranges: { start: string, end?: string }[] }}
 */
export function scopes(verb, family) {
  const { me } = account;
  if (me && (!me.closed || me.admin)) return { prefixes: [''], names: [], ranges: [] };
  // The rule `*` includes the cluster, but `*/team-a.*` does not.
  const rules = (me?.rules ?? []).filter(
    (rule) =>
      rule.verbs.includes(verb) &&
      (rule.family === family || (rule.family === '*' && (family !== 'cluster' || rule.prefix === ''))),
  );
  const all = [...new Set(rules.flatMap((rule) => rule.prefix ?? []))].sort();
  const prefixes = all.filter((prefix) => !all.some((other) => other !== prefix && prefix.startsWith(other)));
  const names = [...new Set(rules.flatMap((rule) => rule.name ?? []))];
  const ranges = rules.flatMap(({ start, end }) => (start === undefined ? [] : [{ start, end }]));
  return {
    prefixes,
    ranges,
    names: names.filter((name) => !prefixes.some((prefix) => name.startsWith(prefix))).sort(),
  };
}

/**
 * Returns whether the user has a verb on an object or, without a name, on any object of the resource type.
 * @type {(verb: string, family: string, name?: string) => boolean}
 */
export function may(verb, family, name) {
  const { prefixes, names, ranges } = scopes(verb, family);
  if (name === undefined) return prefixes.length + names.length + ranges.length > 0;
  if (ranges.some(({ start, end }) => start <= name && (end === undefined || name < end))) return true;
  return names.includes(name) || prefixes.some((prefix) => name.startsWith(prefix));
}
