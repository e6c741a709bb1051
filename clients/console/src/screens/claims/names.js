// Names claims that have no `owner` after their sessions, which the user recognizes more easily than an ID.

import { account } from '../../api/account.js';

/** @typedef {import('./state.js').Claims} Claims */

/** Each lookup is a request. Further claims keep their IDs until a later load. */
const LOOKUPS_PER_LOAD = 16;
const CACHED_NAMES = 5000;

/** A session's name never changes. It is `''` if the session has none or is hidden from this account. */
const cache = { me: account.me, names: /** @type {Map<string, string>} */ (new Map()) };

/**
 * Sets the `owner` of claims that lack one, starting with each object's first holder and next waiter.
 * @type {(reader: Reader, objects: (Claims | null)[]) => Promise<void>}
 */
export async function nameClaims(reader, objects) {
  if (cache.me !== account.me || cache.names.size > CACHED_NAMES)
    Object.assign(cache, { me: account.me, names: new Map() });
  const { names } = cache;
  const queues = objects.flatMap((it) => (it ? [it.holders, it.waiters] : []));
  const unnamed = [...queues.flatMap((it) => it.slice(0, 1)), ...queues.flatMap((it) => it.slice(1, 100))].filter(
    (it) => !it.owner,
  );
  const unknown = [...new Set(unnamed.map((it) => it.session))].filter((id) => !names.has(id));
  await Promise.all(
    unknown.slice(0, LOOKUPS_PER_LOAD).map(async (id) => {
      /** @type {{ items: Schemas['SessionBrief'][] } | null} */
      const page = await reader.findVisible('v1/sessions', { prefix: id, brief: true });
      names.set(id, page?.items[0]?.name ?? '');
    }),
  );
  for (const claim of unnamed) claim.owner = names.get(claim.session) || undefined;
}
