// The Semaphores screens: who holds the permits, and who gets the next ones.

import { path } from '../api/http.js';
import { count, plural } from '../ui/format.js';
import { hint, meter, notice, ownerLink } from '../ui/text.js';
import { claimScreens } from './claims/kind.js';
import { permitsText } from './claims/sentence.js';
import { permitsOf } from './claims/state.js';

/** @typedef {import('./claims/state.js').Claims} Claims */

export const screenFor = claimScreens({
  family: 'semaphores',
  title: 'Semaphores',
  labels: { object: 'Semaphore', holder: 'Holder', heldFor: 'Held for', waiters: 'Waiting' },
  attention: { label: 'With waiters', none: 'None has waiters.', several: 'have waiters' },
  example: {
    name: 'gpu',
    sentence: 'This command creates a semaphore with four permits, and holds one for five minutes:',
    request: (semaphore) => ({
      method: 'POST',
      path: path`v1/semaphores/${semaphore}/acquire`,
      params: { limit: 4, ttl: '5m', owner: 'ann' },
    }),
  },
  absent: ' is not in use. A semaphore exists only while it is held or configured.',
  columns: [{ label: 'Permits in use', kind: 'tight', cell: usage }],
  details,
});

/** @type {(claims: Claims) => View} */
function usage(claims) {
  const { limit = 1, free = 0 } = claims.semaphore ?? {};
  return [meter(1 - free / limit), permitsText(claims)];
}

/** @type {(claims: Claims) => View} */
function details({ semaphore, holders, waiters: [next] }) {
  const { limit = 0, free = 0 } = semaphore ?? {};
  if (permitsOf(holders) > limit)
    return notice(
      'warn',
      `The limit was lowered to ${count(limit)}. That does not revoke permits that are already held.`,
    );
  return (
    next &&
    free > 0 &&
    hint(
      `${plural(free, 'permit is', 'permits are')} free, but waiters are served strictly in order, and `,
      ownerLink(next),
      ' needs more.',
    )
  );
}
