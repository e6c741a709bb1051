// Deletes one key, unless it has changed since it was shown.

import { confirmAction } from '../../ui/confirm.js';
import { hint, name, notice } from '../../ui/text.js';
import { labelOf } from './address.js';
import { CONFLICTS } from './editor.js';

/** @type {(key: Uint8Array, entry: import('./entry.js').Entry) => Promise<View>} */
export async function deleteKey(key, { mod_revision: revision }) {
  const outcome = await confirmAction({
    title: ['Delete the key ', name(labelOf(key)), '?'],
    detail: [
      'Its value stays readable in its history until that is compacted. Other keys under this name are kept.',
      hint(`The delete is rejected if the key has changed since revision ${revision}.`),
    ],
    label: 'Delete',
    isDestructive: true,
    requests: () => [{ method: 'DELETE', path: 'v1/kv', params: { key, if_match: revision } }],
    handles: CONFLICTS,
  });
  return outcome?.error && notice('warn', 'Nothing was deleted, because the key has changed since you saw it.');
}
