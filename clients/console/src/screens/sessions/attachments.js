// Lists what is attached to a session, and what happens to each of these things when the session expires.

import { href } from '../../router.js';
import { h } from '../../ui/dom.js';
import { count, duration, durationMs, elapsed, plural } from '../../ui/format.js';
import { table } from '../../ui/table.js';
import { hint, name, objectLink, ownerLink, section, series } from '../../ui/text.js';
import { nameClaims } from '../claims/names.js';
import { firstRows } from '../claims/rows.js';
import { isClaimFamily, isShared, keyOf, readClaims, successorsOf } from '../claims/state.js';

/** @typedef {Schemas['Session']} Session */
/** @typedef {import('../claims/state.js').Claims} Claims */
/** @typedef {import('../../live/visit.js').Context<import('../claims/rows.js').RowLimits>} Context */
/** @typedef {Map<string, Claims | null>} Objects */

/** Finding out who is next takes one request per hold, and a session can have a thousand. */
const EXPLAINED_HOLDS = 20;

/** The noun for a hold, by resource type. @type {Record<string, string>} */
const HOLDS = { locks: 'lock', elections: 'leadership', semaphores: 'semaphore hold' };

/** The noun for an item and its fate, by resource type and state. @type {Record<string, [noun: string, fate: string]>} */
const ITEMS = {
  'services attached': ['service instance', 'Becomes critical, and is removed after deregister_after'],
  'queues received': ['message', 'Counts as a failed delivery, and is retried or becomes a dead letter'],
  'topics delivered': ['message', 'Counts as a failed delivery, and is retried or becomes a dead letter'],
  'queues consumer': ['consumer role', 'Passes to the next consumer'],
  'queues arrived': ['barrier queue item', 'Is withdrawn from its generation'],
  'groups joined': ['group membership', 'Leaves the group'],
  'barriers entered': ['barrier arrival', 'Leaves the barrier'],
};

/** @type {(hold: Schemas['SessionHold']) => string} */
function holdNoun({ family }) {
  return HOLDS[family] ?? 'claim';
}

/** @type {(item: Schemas['Attached']) => [noun: string, fate: string]} */
function describeItem({ family, state }) {
  return ITEMS[`${family} ${state}`] ?? ['item', 'Is released'];
}

/** Counts equal nouns, as in `2 locks`. @type {(nouns: string[]) => string[]} */
function tally(nouns) {
  return [...new Set(nouns)].map((noun) => plural(nouns.filter((it) => it === noun).length, noun));
}

/** @type {(reader: Reader, holds: Schemas['SessionHold'][]) => Promise<Objects>} */
export async function readHeldObjects(reader, holds) {
  const explained = holds.filter((it) => isClaimFamily(it.family)).slice(0, EXPLAINED_HOLDS);
  const objects = await Promise.all(explained.map((hold) => readClaims(reader, 'findVisible', hold)));
  await nameClaims(
    reader,
    objects.filter((it) => it?.waiting),
  );
  return new Map(explained.map((hold, index) => [keyOf(hold), objects[index] ?? null]));
}

/** For example: "If ci-7 dies, it loses 2 locks and 1 key when its TTL of 30s runs out." @type {(session: Session) => View} */
export function lossSentence(session) {
  const { id, holds, waits, items = [], keys, ttl } = session;
  const keepsKeys = session.on_expire === 'release';
  const lost = tally([
    ...holds.map(holdNoun),
    ...items.map((it) => describeItem(it)[0]),
    ...(keepsKeys ? [] : keys.map(() => 'key')),
    ...waits.map(() => 'wait queue position'),
  ]);
  return [
    'If ',
    name(session.name || id),
    ' dies, ',
    lost.length > 0
      ? ['it loses ', series(lost, Infinity), ` when its TTL of ${ttl} runs out.`]
      : 'nothing is released.',
    keepsKeys && keys.length > 0 && ` Its ${plural(keys.length, 'key is', 'keys are')} kept.`,
  ];
}

/** @type {(session: Session, objects: Objects, context: Context) => View} */
export function attachmentTables(session, objects, context) {
  const { holds, waits, items = [], keys } = session;
  const isUnexplained = holds.some((it) => isClaimFamily(it.family) && !objects.has(keyOf(it)));
  const handsOverLock = holds.some((it) => it.family === 'locks' && (objects.get(keyOf(it))?.waiting ?? 0) > 0);
  return [
    holds.length > 0 &&
      section(
        'Holds',
        firstRows('holds', holds, context, (rows) => holdTable(session, rows, objects)),
        isUnexplained &&
          hint(
            `Who is next is looked up for the first ${EXPLAINED_HOLDS} holds. Open any other to see its wait queue.`,
          ),
        handsOverLock && hint('A waiter that acquires several locks together gets them only when all are available.'),
      ),
    items.length > 0 &&
      section('Instances, messages and memberships', firstRows('items', groupItems(items), context, itemTable)),
    keys.length > 0 &&
      section(
        'Keys',
        firstRows('keys', keys, context, (rows) => keyTable(session, rows)),
      ),
    waits.length > 0 && section('Waits', firstRows('waits', waits, context, waitTable)),
  ];
}

/** @type {(session: Session, holds: Schemas['SessionHold'][], objects: Objects) => View} */
function holdTable(session, holds, objects) {
  /** @type {(hold: Schemas['SessionHold']) => View} */
  const terms = (hold) => {
    const permits = objects.get(keyOf(hold))?.holders.find((it) => it.session === session.id)?.permits;
    return permits ? plural(permits, 'permit') : hold.mode ? `${hold.mode} lock` : holdNoun(hold);
  };
  /** @type {(describe: (session: Session, claims: Claims) => View, otherwise: View) => (hold: Schemas['SessionHold']) => View} */
  const explain = (describe, otherwise) => (hold) => {
    const claims = objects.get(keyOf(hold));
    return claims ? describe(session, claims) : otherwise;
  };
  return table('Holds', holds, keyOf, [
    { label: 'Object', cell: (it) => objectLink(it.family, it.name) },
    { label: 'Hold', kind: 'tight', cell: terms },
    { label: 'Goes to', cell: explain(successorText, h('span.muted', null, 'not looked up')) },
    { label: 'When', cell: explain(delayText, null) },
    { label: 'Fencing token', kind: 'number', cell: (it) => it.token },
  ]);
}

/** @type {(session: Session, claims: Claims) => View} */
function successorText({ id }, claims) {
  const successors = successorsOf(claims, id);
  if (successors.length > 0) return series(successors.map(ownerLink), 3);
  const next = claims.waiters.find((it) => it.session !== id);
  if (!next) return h('span.muted', null, claims.election ? 'no other candidate' : 'nothing is waiting');
  return [
    h('span.muted', null, 'no waiter yet: '),
    ownerLink(next),
    h('span.muted', null, claims.semaphore ? ' needs more permits' : ' also waits for other readers'),
  ];
}

/** The longer of the two lock delays applies, and `min_hold` counts from the grant. @type {(session: Session, claims: Claims) => View} */
function delayText(session, { lock, holders }) {
  if (!lock) return 'on expiry';
  const delay = Math.max(durationMs(session.lock_delay ?? ''), durationMs(lock.config?.lock_delay ?? ''));
  const own = holders.find((it) => it.session === session.id);
  const minHoldLeft = own && !isShared(own) ? durationMs(lock.config?.min_hold ?? '') - elapsed(own.since) : 0;
  return [
    delay > 0 ? `${delay < 1000 ? `${delay} ms` : duration(delay)} after expiry (lock_delay)` : 'on expiry',
    lock.config?.min_hold && minHoldLeft > delay && `, but not for another ${duration(minHoldLeft)} (min_hold)`,
  ];
}

/** @typedef {Schemas['Attached'] & { key: string, repeats: number }} ItemGroup */

/** The deliveries from one subscription all have its name as their item. @type {(items: Schemas['Attached'][]) => ItemGroup[]} */
function groupItems(items) {
  /** @type {Map<string, ItemGroup>} */
  const groups = new Map();
  for (const item of items) {
    const key = JSON.stringify([item.family, item.name, item.item, item.state]);
    groups.set(key, { ...item, key, repeats: (groups.get(key)?.repeats ?? 0) + 1 });
  }
  return [...groups.values()];
}

/** @type {(items: ItemGroup[]) => View} */
function itemTable(items) {
  /** @type {(group: ItemGroup) => View} */
  const itemCell = (group) => {
    const { family, item, repeats } = group;
    const [noun] = describeItem(group);
    if (!item) return noun;
    if (family === 'topics') return [`${plural(repeats, noun)} of subscription `, name(item)];
    return [
      `${noun} `,
      family === 'services' ? h('a', { href: href([family, group.name, item]) }, name(item)) : name(item),
    ];
  };
  return table('Items', items, (it) => it.key, [
    { label: 'Object', cell: (it) => objectLink(it.family, it.name) },
    { label: 'Item', cell: itemCell },
    { label: 'On expiry', cell: (it) => describeItem(it)[1] },
  ]);
}

/** @type {(session: Session, keys: string[]) => View} */
function keyTable(session, keys) {
  return table('Keys', keys, (it) => it, [
    { label: 'Key', cell: (it) => objectLink('kv', it) },
    {
      label: 'On expiry',
      kind: 'wide',
      cell: () => (session.on_expire === 'release' ? 'Is kept, without a session' : 'Is deleted'),
    },
  ]);
}

/** @type {(waits: Schemas['SessionWait'][]) => View} */
function waitTable(waits) {
  return table('Waits', waits, (it, index) => `${keyOf(it)}/${index}`, [
    { label: 'Object', cell: (it) => objectLink(it.family, it.name) },
    { label: 'Type', kind: 'tight', cell: (it) => it.family.replace(/s$/, '') },
    { label: 'Position', kind: 'number', cell: (it) => isClaimFamily(it.family) && count(it.position) },
    {
      label: 'On expiry',
      kind: 'wide',
      cell: (it) =>
        it.family === 'barriers' ? 'Leaves the barrier; a cyclic one breaks for all parties' : 'Leaves the wait queue',
    },
  ]);
}
