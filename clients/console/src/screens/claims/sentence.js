// Describes a lock, semaphore or election in one sentence, and as a state.

import { count, plural } from '../../ui/format.js';
import { age, badge, ownerLink, relativeTime, series } from '../../ui/text.js';
import { isShared, permitsOf } from './state.js';

/** @typedef {import('./state.js').Claims} Claims */

/** Names the first holders. @type {(claims: Claims, limit?: number) => View} */
export function holderNames({ holders, hasMoreHolders }, limit = 3) {
  return hasMoreHolders ? `more than ${plural(holders.length, 'session')}` : series(holders.map(ownerLink), limit);
}

/** @type {(claims: Claims) => string} */
export function permitsText({ semaphore, holders }) {
  const { limit = 0, free = 0 } = semaphore ?? {};
  // More permits than the limit are held if the limit was lowered.
  return `${count(Math.max(limit - free, permitsOf(holders)))} of ${count(limit)}`;
}

/**
 * For example: "deploy has been held by ci-7 for 12 min; 3 waiting, next is ci-9."
 * @type {(claims: Claims, subject: View) => View}
 */
export function sentence(claims, subject) {
  const [next] = claims.waiters;
  const needs = claims.semaphore && next && `, which needs ${plural(next.permits ?? 1, 'permit')}`;
  const total = claims.election ? plural(claims.waiting, 'candidate') : `${count(claims.waiting)} waiting`;
  const noWaiters =
    claims.holders.length > 0 && (claims.election ? '; there is no other candidate' : '; nothing is waiting');
  return [subject, holding(claims), next ? [`; ${total}, next is `, ownerLink(next), needs] : noWaiters, '.'];
}

/** @type {(claims: Claims) => View} */
function holding(claims) {
  const { lock, semaphore, election, holders } = claims;
  const [first] = holders;
  if (semaphore) return [` has ${permitsText(claims)} permits in use`, first && [', held by ', holderNames(claims)]];
  if (election) return first ? [' has been led by ', ownerLink(first), ' for ', age(first.since)] : ' has no leader';
  if (!first)
    return lock?.closed_until
      ? [' has no holder, but is delayed and becomes available ', relativeTime(lock.closed_until)]
      : ' is free';
  const overdue = holders.some((it) => it.overdue) && ', which is overdue';
  if (holders.length > 1)
    return [' is shared by ', holderNames(claims), ', the oldest hold for ', age(first.since), overdue];
  return [
    ' has been held ',
    isShared(first) && 'in shared mode ',
    'by ',
    ownerLink(first),
    ' for ',
    age(first.since),
    overdue,
  ];
}

/** @type {(claims: Claims) => View} */
export function stateBadge({ lock, semaphore, election, holders, waiting }) {
  if (election) return holders.length > 0 ? badge('ok', 'has a leader') : badge('idle', 'no leader');
  if (lock?.closed_until) return badge('idle', 'delayed');
  if (waiting > 0) return badge('idle', 'contended');
  if (holders.length === 0) return badge('idle', 'free');
  if (semaphore) return badge('ok', semaphore.free > 0 ? 'in use' : 'full');
  return badge('ok', isShared(holders[0]) ? 'shared' : 'held');
}
