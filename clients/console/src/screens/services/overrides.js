// Takes a service instance out of rotation, puts it back, and overrides its weight.

import { may } from '../../api/account.js';
import { path } from '../../api/http.js';
import { confirmAction } from '../../ui/confirm.js';
import { h } from '../../ui/dom.js';
import { actionButton } from '../../ui/result.js';
import { name, notice } from '../../ui/text.js';

/** @typedef {import('./picking.js').Instance} Instance */
/** @typedef {import('./picking.js').Pool} Pool */
/** Resolves to a notice of what happened, or to `null` if nothing did. @typedef {(pool: Pool, instance: Instance) => Promise<View>} Action */

const MAX_WEIGHT = 1000;
const LASTS = 'This survives its renewals, health checks and expiry, and ends when it is deregistered or drained.';

/** Returns nothing if the user may not change the instance, or it is draining. @type {(pool: Pool, instance: Instance) => View} */
export function overrideButtons(pool, instance) {
  if (instance.status === 'draining' || !may('write', 'services', pool.service.name)) return null;

  /** @type {(text: string, label: string, action: Action) => View} */
  const button = (text, label, action) => actionButton(text, () => action(pool, instance), { 'aria-label': label });

  const { id, status } = instance;
  return [
    status === 'maintenance' ? button('Enable', `Enable ${id}`, enable) : button('Disable', `Disable ${id}`, disable),
    button('Weight', `Change the weight of ${id}`, changeWeight),
  ];
}

/** The buttons that end the overrides of an instance that is gone. @type {(pool: Pool, instance: Instance) => View} */
export function keptButtons({ service }, { id, own_status: ownStatus, own_weight: ownWeight }) {
  /** @type {(label: string, override: string) => View} */
  const button = (label, override) => {
    const end = async () => {
      const outcome = await confirmAction({
        title: [`End the kept ${override} of `, name(id), '?'],
        detail: 'The instance is gone. The override will no longer apply when its ID registers again.',
        label: 'End override',
        requests: () => [{ method: 'DELETE', path: path`v1/services/${service.name}/instances/${id}/${override}` }],
      });
      return outcome && notice('ok', `You ended the kept ${override} of `, name(id), '.');
    };
    return actionButton(label, end, { 'aria-label': `${label} ${id}` });
  };

  return (
    may('write', 'services', service.name) && [
      ownStatus && button('Enable', 'maintenance'),
      ownWeight !== undefined && button('Reset weight', 'weight'),
    ]
  );
}

/** @type {Action} */
async function disable({ service, picked }, instance) {
  const { id } = instance;
  const outcome = await confirmAction({
    title: ['Take the instance ', name(id), ' out of rotation?'],
    detail: [
      h('p', null, `It is not picked until you enable it. ${LASTS}`),
      picked.size === 1 &&
        picked.has(instance) &&
        notice('bad', 'This is the only instance that is picked. Callers will find none afterwards.'),
    ],
    label: 'Disable instance',
    isDestructive: true,
    fields: [{ name: 'note', label: 'Reason', example: 'new disk', maxLength: 256, isOptional: true }],
    requests: ({ note }) => [
      {
        method: 'PUT',
        path: path`v1/services/${service.name}/instances/${id}/maintenance`,
        params: { note: note === '' ? undefined : note },
      },
    ],
  });
  return outcome && notice('ok', 'You took ', name(id), ' out of rotation.');
}

/** @type {Action} */
async function enable({ service }, { id, own_status: ownStatus }) {
  const outcome = await confirmAction({
    title: ['Enable the instance ', name(id), '?'],
    detail: `It is picked again while it is healthy. It reports the status ${ownStatus}.`,
    label: 'Enable instance',
    requests: () => [{ method: 'DELETE', path: path`v1/services/${service.name}/instances/${id}/maintenance` }],
  });
  return outcome && notice('ok', 'You enabled ', name(id), '.');
}

/** @type {Action} */
async function changeWeight({ service }, { id, weight, own_weight: ownWeight }) {
  const target = path`v1/services/${service.name}/instances/${id}/weight`;
  const outcome = await confirmAction({
    title: ['Change the weight of ', name(id), '?'],
    detail: h('p', null, `${LASTS} Leave the field empty to use its own weight of ${ownWeight ?? weight}.`),
    label: 'Change weight',
    fields: [
      {
        name: 'weight',
        label: `Weight, from 0 to ${MAX_WEIGHT}`,
        initial: String(weight),
        isOptional: true,
        error: ({ weight: text = '' }) =>
          (!/^\d*$/.test(text) || Number(text) > MAX_WEIGHT) &&
          `The weight must be a whole number from 0 to ${MAX_WEIGHT}.`,
      },
    ],
    requests: (values) => [
      values.weight
        ? { method: 'PUT', path: target, params: { weight: values.weight } }
        : { method: 'DELETE', path: target },
    ],
  });
  return outcome && notice('ok', 'You changed the weight of ', name(id), '.');
}
