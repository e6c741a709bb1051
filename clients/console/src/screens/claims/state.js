// Reads locks, semaphores and elections into one shape, and applies the server's rules for who is granted next.

import { path } from '../../api/http.js';

/** @typedef {'locks' | 'semaphores' | 'elections'} Family */
/** @typedef {Schemas['Lock'] | Schemas['Semaphore'] | Schemas['Election']} Contested */
/**
 * A holder or a waiter. Which of the optional fields it has depends on the resource type.
 * @typedef {Pick<Schemas['Holder'], 'session' | 'since'> &
 *   Partial<Schemas['Holder'] & Schemas['PermitWaiter'] & Pick<Schemas['Candidate'], 'priority'>>} Claim
 */
/**
 * The claims on one object. An election's leader is its holder, and its candidates are the waiters.
 * @typedef {object} Claims
 * @property {Family} family
 * @property {string} name
 * @property {Claim[]} holders
 * @property {boolean} hasMoreHolders
 * @property {Claim[]} waiters In the order of their grants. A list has only the first ones.
 * @property {number} waiting The number of all waiters.
 * @property {Schemas['Lock']} [lock]
 * @property {Schemas['Semaphore']} [semaphore]
 * @property {Schemas['Election']} [election]
 */

export const NOUNS = { locks: 'lock', semaphores: 'semaphore', elections: 'election' };

/** @type {(family: string) => family is Family} */
export function isClaimFamily(family) {
  return Object.hasOwn(NOUNS, family);
}

/** Identifies an object among those of all resource types. @type {(object: { family: string, name: string }) => string} */
export function keyOf({ family, name }) {
  return `${family}/${name}`;
}

/** @type {(object: Contested) => Claims} */
export function claimsOf(object) {
  if ('candidates' in object) {
    const { name, leader, candidates: waiters, waiting = waiters.length } = object;
    return {
      family: 'elections',
      name,
      holders: leader ? [leader] : [],
      hasMoreHolders: false,
      waiters,
      waiting,
      election: object,
    };
  }
  const { name, holders, more_holders: hasMoreHolders = false, waiters, waiting = waiters.length } = object;
  const shared = { name, holders, hasMoreHolders, waiters, waiting };
  return 'limit' in object
    ? { ...shared, family: 'semaphores', semaphore: object }
    : { ...shared, family: 'locks', lock: object };
}

/**
 * Returns `null` if the object does not exist or, with `findVisible`, if the user may not read it.
 * @param {Reader} reader
 * @param {'find' | 'findVisible'} method
 * @param {{ family: string, name: string }} object
 * @returns {Promise<Claims | null>}
 */
export async function readClaims(reader, method, { family, name }) {
  /** @type {Contested | null} */
  const object = await reader[method](path`v1/${family}/${name}`);
  if (!object) return null;
  const claims = claimsOf(object);
  // A response with thousands of waiters costs the node as much as a list of that length.
  reader.objects += claims.holders.length + claims.waiters.length;
  return claims;
}

/** @type {(claim: Claim | undefined) => boolean} */
export function isShared(claim) {
  return claim?.mode === 'shared';
}

/** @type {(claims: Claim[]) => number} */
export function permitsOf(claims) {
  return claims.reduce((sum, claim) => sum + (claim.permits ?? 0), 0);
}

/**
 * Returns the claims that keep a waiting session from its grant. These are the holders, unless the first waiter could
 * have the lock but also needs others: everyone else then waits for that waiter.
 * @type {(claims: Claims, session: string) => Claim[]}
 */
export function blockersOf({ lock, holders, waiters }, session) {
  const [first] = waiters;
  const admitsFirst = lock && first && (holders.length === 0 || (isShared(first) && isShared(holders[0])));
  return (admitsFirst ? [first].filter(() => !lock.closed_until) : holders).filter((it) => it.session !== session);
}

/**
 * Returns the waiters that are granted the object when a session's hold ends. A waiter for several locks is included,
 * although it also needs the others, because the API does not identify it.
 * @type {(claims: Claims, session: string) => Claim[]}
 */
export function successorsOf(claims, session) {
  const holders = claims.holders.filter((it) => it.session !== session);
  const waiters = claims.waiters.filter((it) => it.session !== session);
  const [first] = waiters;
  if (!first) return [];
  if (claims.semaphore) {
    const { limit, free } = claims.semaphore;
    // `free` stays at 0 while a lowered limit is exceeded, so the holders are the better source if all are listed.
    let left = claims.hasMoreHolders
      ? free + permitsOf(claims.holders) - permitsOf(holders)
      : limit - permitsOf(holders);
    return takeWhile(waiters, (it) => (left -= it.permits ?? 0) >= 0);
  }
  const isUpgrade = holders.length === 1 && holders[0]?.session === first.session;
  if (holders.length > 0 && !isUpgrade) return [];
  return isShared(first) ? takeWhile(waiters, isShared) : [first];
}

/** @type {(claims: Claim[], accepts: (claim: Claim) => boolean) => Claim[]} */
function takeWhile(claims, accepts) {
  const end = claims.findIndex((claim) => !accepts(claim));
  return end < 0 ? claims : claims.slice(0, end);
}
