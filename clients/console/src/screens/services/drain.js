// Drains a service instance, on the condition that it has not registered again since it was shown.

import { may } from '../../api/account.js';
import { path } from '../../api/http.js';
import { confirmAction } from '../../ui/confirm.js';
import { h } from '../../ui/dom.js';
import { actionButton } from '../../ui/result.js';
import { name, notice } from '../../ui/text.js';

/** @typedef {import('./picking.js').Instance} Instance */
/** @typedef {import('./picking.js').Pool} Pool */

const DEADLINE_SECONDS = 30;

/** Returns nothing if the user may not drain, or the instance is already leaving. @type {(pool: Pool, instance: Instance) => View} */
export function drainButton(pool, instance) {
  return (
    !instance.leaves &&
    may('write', 'services', pool.service.name) &&
    actionButton('Drain', () => drain(pool, instance), { 'aria-label': `Drain ${instance.id}` })
  );
}

/** Resolves to a notice of what happened, or to `null` if the user cancelled. @type {(pool: Pool, instance: Instance) => Promise<View>} */
async function drain({ service, picked }, instance) {
  const { id, generation } = instance;
  const outcome = await confirmAction({
    title: ['Drain the instance ', name(id), '?'],
    detail: [
      h(
        'p',
        null,
        'It is no longer picked, and is removed from ',
        name(service.name),
        ` after ${DEADLINE_SECONDS} s. Only registering it again cancels the drain.`,
      ),
      picked.size === 1 &&
        picked.has(instance) &&
        notice('bad', 'This is the only instance that is picked. Callers may find none afterwards.'),
    ],
    label: 'Drain instance',
    isDestructive: true,
    requests: () => [
      {
        method: 'POST',
        path: path`v1/services/${service.name}/instances/${id}/drain`,
        params: { generation, deadline: `${DEADLINE_SECONDS}s` },
      },
    ],
    handles: ['instance_replaced', 'instance_not_found'],
  });
  if (!outcome) return null;
  if (!outcome.error) return notice('ok', 'You drained ', name(id), '.');
  const change = outcome.error.code === 'instance_replaced' ? 'registered again' : 'was removed';
  return notice('warn', 'Nothing was drained, because ', name(id), ` ${change} in the meantime.`);
}
