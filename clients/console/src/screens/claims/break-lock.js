// Breaks a lock, on the condition that the holder shown in the dialog still holds it.

import { path } from '../../api/http.js';
import { confirmAction } from '../../ui/confirm.js';
import { h } from '../../ui/dom.js';
import { age, name, notice, series } from '../../ui/text.js';
import { isShared } from './state.js';

/** @typedef {import('./state.js').Claim} Claim */

/** The server's limit is in bytes, and the dialog shows its rejection of a longer reason. */
const REASON = { name: 'reason', label: 'Reason', maxLength: 512 };

/** @type {(claims: Claim[]) => View} */
function names(claims) {
  return series(claims.map((it) => name(it.owner || it.session)));
}

/**
 * Resolves to a notice of what happened, or to `null` if the user cancelled.
 * @type {(claims: import('./state.js').Claims) => Promise<View>}
 */
export async function breakLock({ name: lock, holders, hasMoreHolders, waiters }) {
  const [oldest] = holders;
  if (!oldest) return endDelay(lock);
  // The lock cannot change hands while any of these holds lasts, and the oldest is the one that is stuck.
  const guard = `${path`locks/${lock}`}; token=${oldest.token}`;
  // Readers can join a shared lock without it changing hands. `max_token` excludes them.
  const maxToken = isShared(oldest) && !hasMoreHolders && holders.at(-1)?.token;
  const next = waiters.find((it) => it.session !== oldest.session);
  const outcome = await confirmAction({
    title: ['Break the lock ', name(lock), '?'],
    detail: [
      h(
        'p',
        null,
        'This takes the lock from ',
        names(holders),
        hasMoreHolders && ', and from the holders that are not listed',
        '. ',
        next ? ['Next is ', names([next]), '.'] : 'Nothing is waiting for it.',
      ),
      h(
        'p',
        null,
        'Breaking a lock does not stop its holder, which may keep working until it notices. Only writes that check the fencing token are rejected.',
      ),
      h(
        'p',
        null,
        'Nothing is broken unless ',
        names([oldest]),
        ` still has the hold with token ${oldest.token}, granted `,
        age(oldest.since),
        ' ago',
        maxToken !== false && ', and no other reader has joined',
        '.',
      ),
      hasMoreHolders && notice('warn', 'A reader that joins before you confirm also loses its hold.'),
    ],
    label: 'Break lock',
    isDestructive: true,
    fields: [{ ...REASON, label: 'Reason (sent to the holder, and kept in the history)' }],
    requests: ({ reason }) => [
      {
        method: 'DELETE',
        path: path`v1/locks/${lock}`,
        params: { reason, max_token: maxToken },
        headers: { 'If-Held': guard },
      },
    ],
    handles: ['fence_stale'],
  });
  if (!outcome) return null;
  if (outcome.error) {
    const change =
      maxToken === false ? ['the hold of ', names([oldest]), ' had already ended'] : 'the holders had changed';
    return notice('warn', 'Nothing was broken, because ', change, '.');
  }
  const { broken, more } = /** @type {Schemas['Broken']} */ (outcome.responses[0]);
  // The claims that were shown may have been named after their sessions.
  const named = broken.map((claim) => holders.find((it) => it.session === claim.session) ?? claim);
  return notice('ok', 'You took the lock from ', more ? 'all its holders' : names(named), '.');
}

/** Breaks a lock that has no holder, but is delayed. @type {(lock: string) => Promise<View>} */
async function endDelay(lock) {
  const outcome = await confirmAction({
    title: ['Break the lock ', name(lock), '?'],
    detail: 'This ends its delay, so it can be granted at once. Its last holder may still be working.',
    label: 'Break lock',
    isDestructive: true,
    fields: [REASON],
    // Every hold has a greater token, so a client that has acquired the lock meanwhile keeps it.
    requests: ({ reason }) => [{ method: 'DELETE', path: path`v1/locks/${lock}`, params: { reason, max_token: 0 } }],
    handles: ['fence_stale', 'lock_not_found'],
  });
  if (outcome?.error) return notice('warn', 'Nothing was broken, because the delay had already ended.');
  return outcome && notice('ok', 'You ended the delay of the lock.');
}
