// The Locks screens: who blocks my deploy, since when, and who is next.

import { may } from '../api/account.js';
import { path } from '../api/http.js';
import { durationMs } from '../ui/format.js';
import { actionButton } from '../ui/result.js';
import { facts, hint, notice, relativeTime } from '../ui/text.js';
import { breakLock } from './claims/break-lock.js';
import { claimScreens } from './claims/kind.js';

export const screenFor = claimScreens({
  family: 'locks',
  title: 'Locks',
  labels: { object: 'Lock', holder: 'Holder', heldFor: 'Held for', waiters: 'Waiting' },
  attention: {
    label: 'Waiters or overdue',
    none: 'None has waiters or is overdue.',
    several: 'have waiters or are overdue',
  },
  example: {
    name: 'deploy',
    sentence: 'This command acquires the lock for five minutes:',
    request: (lock) => ({ method: 'POST', path: path`v1/locks/${lock}/acquire`, params: { ttl: '5m', owner: 'ann' } }),
  },
  absent: ' is free. A lock exists only while it is held or configured.',
  columns: [],
  details,
  actions: (claims) =>
    (claims.holders.length > 0 || claims.lock?.closed_until) &&
    may('break', 'locks', claims.name) &&
    actionButton('Break lock', () => breakLock(claims), { class: 'danger' }),
});

/** @type {(claims: import('./claims/state.js').Claims) => View} */
function details({ lock, holders, waiting }) {
  const { closed_until: until, config } = lock ?? {};
  /** @type {(setting: string | undefined) => View} */
  const unlessZero = (setting) => setting && durationMs(setting) > 0 && setting;
  return [
    until &&
      notice(
        'warn',
        'The lock is delayed, because the session of a holder expired (lock_delay) or a hold was shorter than min_hold. It can be granted again ',
        relativeTime(until),
        '.',
      ),
    !until &&
      holders.length === 0 &&
      waiting > 0 &&
      notice(
        'warn',
        'The next waiter acquires this lock together with others, and gets it only when all of them are available.',
      ),
    holders.some((it) => it.overdue) &&
      hint('A hold that lasts longer than max_hold is reported as overdue, but is not ended.'),
    config &&
      facts([
        ['Delay after an expiry (lock_delay)', unlessZero(config.lock_delay)],
        ['Minimum hold (min_hold)', unlessZero(config.min_hold)],
        ['Overdue after (max_hold)', unlessZero(config.max_hold)],
      ]),
  ];
}
