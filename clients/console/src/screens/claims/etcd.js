// Warns that etcd's lock or election of the same name is a separate one. Its clients write leased keys under `NAME/`.

import { may } from '../../api/account.js';
import { href } from '../../router.js';
import { h } from '../../ui/dom.js';
import { hint, name, notice } from '../../ui/text.js';

/** @typedef {{ family: string, name: string }} Named */

const GUIDE = 'docs/migration/etcd-compatibility#migrating-locks-and-elections';
const EXAMINED = 10;
/** The commands of `etcdctl` and `coracle` that look alike. */
const COMMANDS = new Map([
  ['locks', 'lock'],
  ['elections', 'elect'],
]);

/**
 * Returns whether an etcd client holds or waits for the name, or `null` if the user may not read its keys.
 * @type {(reader: Reader, object: Named) => Promise<boolean | null>}
 */
export async function isClaimedThroughEtcd(reader, object) {
  const prefix = `${object.name}/`;
  if (!COMMANDS.has(object.family) || !may('read', 'kv', prefix)) return null;
  /** @type {Schemas['KvList'] | null} */
  const page = await reader.findVisible('v1/kv', { prefix, limit: EXAMINED, keys_only: true });
  return page && page.items.some(({ key, session }) => session && /^[0-9a-f]+$/.test(key?.slice(prefix.length) ?? ''));
}

/** Whether a change may be one of an etcd client's keys. @type {(object: Named, family: string, changed: string | null) => boolean} */
export function affectsEtcdClaim(object, family, changed) {
  return COMMANDS.has(object.family) && family === 'kv' && (changed?.startsWith(`${object.name}/`) ?? false);
}

/** @type {(object: Named) => View} */
export function etcdWarning({ family, name: objectName }) {
  const command = (/** @type {string} */ program) =>
    h('code', null, `${program} ${COMMANDS.get(family)} `, name(objectName));
  return notice(
    'warn',
    [
      'An etcd client also claims this name, with ',
      h('a', { href: href(['keys'], { prefix: `${objectName}/` }) }, 'leased keys'),
      '. ',
    ],
    [command('etcdctl'), ' and ', command('coracle'), ' do not exclude each other, so both can hold it at once. '],
    [h('a', { href: GUIDE }, 'Migrate in a safe order'), '.'],
  );
}

/** @type {(family: string) => View} */
export function etcdHint(family) {
  return (
    COMMANDS.has(family) &&
    hint(
      [
        'The ',
        family,
        ' of etcd clients, such as ',
        h('code', null, `etcdctl ${COMMANDS.get(family)}`),
        ', appear under Keys. ',
      ],
      ['They ', h('a', { href: GUIDE }, 'do not exclude'), ` the ${family} on this page.`],
    )
  );
}
