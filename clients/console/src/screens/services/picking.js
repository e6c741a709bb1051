// Works out which instances of a service are picked, and why the others are not.
//
// This mirrors `recipes/src/service/rotation.rs`, for a pick without filters, a preferred zone or exclusions.

import { h } from '../../ui/dom.js';
import { count, durationMs, elapsed } from '../../ui/format.js';
import { age, badge, name, relativeTime } from '../../ui/text.js';

/** @typedef {Schemas['Instance']} Instance */
/**
 * @typedef {object} Pool
 * @property {Schemas['ServiceInstances']} service
 * @property {'healthy' | 'up' | 'expected'} scope Which instances are eligible: the healthy ones, also the ejected ones
 *   because none is healthy, or all but those draining, in maintenance or unverified because of `protect`.
 * @property {Set<Instance>} picked The instances that a pick can return.
 * @property {number} totalWeight Of the picked instances.
 * @property {number} medianWeight Of the picked instances.
 * @property {Instance | undefined} oldest The picked instance that slow start holds back least.
 */

/** Slow start begins at this fraction of an instance's share. */
const SLOW_START_FLOOR = 0.1;

/** @type {(instance: Instance) => boolean} */
function isUp({ status }) {
  return status === 'passing' || status === 'warning';
}

/** @type {(instance: Instance) => boolean} */
export function isHealthy(instance) {
  return isUp(instance) && !instance.ejected_until;
}

/** @type {Record<Pool['scope'], (instance: Instance) => boolean>} */
const IS_ELIGIBLE = {
  healthy: isHealthy,
  up: isUp,
  expected: ({ status, unverified }) => status !== 'draining' && status !== 'maintenance' && !unverified,
};

/** @type {(service: Schemas['ServiceInstances']) => Pool} */
export function poolOf(service) {
  const { items, config, degraded } = service;
  const scope = degraded ? (config?.protect ? 'expected' : 'up') : 'healthy';
  const picked = items.filter((it) => it.weight > 0 && IS_ELIGIBLE[scope](it));
  const weights = picked.map((it) => it.weight).sort((a, b) => a - b);
  const totalWeight = weights.reduce((sum, weight) => sum + weight, 0);
  /** Slow start does not apply to an instance that is not up. @type {(instance: Instance) => number} */
  const upSince = (it) => (it.up_since ? Date.parse(it.up_since) : 0);
  const oldest = picked.reduce((best, it) => (upSince(it) < upSince(best ?? it) ? it : best), picked.at(0));
  return {
    service,
    scope,
    oldest,
    picked: new Set(picked),
    totalWeight,
    medianWeight: weights[weights.length >> 1] ?? 0,
  };
}

/** The instance's fraction of the weight of all picked instances. @type {(pool: Pool, instance: Instance) => number} */
export function shareOf({ picked, totalWeight }, instance) {
  return picked.has(instance) ? instance.weight / totalWeight : 0;
}

/** @type {(fraction: number) => string} */
export function percent(fraction) {
  return fraction > 0 && fraction < 0.0005 ? '< 0.1 %' : `${(fraction * 100).toFixed(1).replace(/\.0$/, '')} %`;
}

/** @type {(instance: Instance) => View} */
export function statusBadges({ status, ejected_until: ejected }) {
  const tone = status === 'passing' ? 'ok' : status === 'critical' ? 'bad' : status === 'warning' ? 'warn' : 'idle';
  return [badge(tone, status), ejected && [' ', badge('bad', 'ejected')]];
}

/**
 * Says whether an instance is picked, and gives every reason why it is not, or is picked less. It completes the
 * sentence "This instance is …".
 * @type {(pool: Pool, instance: Instance) => { verdict: string, reasons: View[] }}
 */
export function explain(pool, instance) {
  const problems = healthProblems(instance);
  if (!pool.picked.has(instance)) {
    // Under a wider scope, poor health alone does not exclude an instance.
    const excluding = IS_ELIGIBLE[pool.scope](instance) ? [] : problems;
    return { verdict: 'not picked', reasons: [...excluding, ...(instance.weight === 0 ? ['its weight is 0'] : [])] };
  }
  if (problems.length > 0) {
    const why = pool.scope === 'up' ? 'no instance is healthy' : 'too few instances are healthy for protect';
    return { verdict: 'picked although unhealthy', reasons: [...problems, `but ${why}`] };
  }
  const reasons = reductions(pool, instance);
  return { verdict: reasons.length > 0 ? 'picked less' : 'picked', reasons };
}

/** @type {(reasons: View[]) => View} */
export function joinReasons(reasons) {
  return reasons.map((reason, index) => [index > 0 && '; ', reason]);
}

/** @type {(instance: Instance) => View[]} */
function healthProblems(instance) {
  const { status, lost, leaves, liveness, note, unverified, ejected_until: ejected } = instance;
  const reason = note && [' (', name(note, 256), ')'];
  const removal = leaves && [', and it will be removed ', deadline(leaves)];
  /** @type {View[]} */
  const problems = [];
  if (lost) problems.push([`its ${liveness === 'ttl' ? 'TTL' : 'session'} expired `, age(lost), ' ago', removal]);
  else if (status === 'draining') problems.push(['it is draining', removal]);
  else if (status === 'maintenance') problems.push(['it is in maintenance', reason]);
  else if (unverified) problems.push(['its health check has not succeeded yet', reason]);
  else if (!isUp(instance)) problems.push([`it reports the status ${status}`, reason]);
  if (ejected) problems.push(['callers reported errors, and its ejection ends ', deadline(ejected)]);
  return problems;
}

/** A timer can fire a moment late. @type {(time: string) => View} */
function deadline(time) {
  return elapsed(time) < -1000 ? relativeTime(time) : h('time', { datetime: time }, 'now');
}

/** The fraction of its turns that slow start lets an instance take. @type {(pool: Pool, instance: Instance) => number} */
function slowStartFraction({ service }, { up_since: upSince }) {
  const period = durationMs(service.config?.slow_start ?? '');
  return upSince && period > 0 ? Math.min(Math.max(elapsed(upSince) / period, SLOW_START_FLOOR), 1) : 1;
}

/** @type {(pool: Pool, instance: Instance) => View[]} */
function reductions(pool, instance) {
  const { oldest = instance, medianWeight } = pool;
  // Instances that came up together are held back equally, which leaves their shares as they are.
  const relative = slowStartFraction(pool, instance) / slowStartFraction(pool, oldest);
  const reasons = [];
  if (relative < 0.95) reasons.push(`it is in slow start, at about ${Math.round(relative * 100)} % of its share`);
  if (instance.weight < medianWeight) {
    reasons.push(`its weight is below the median of ${count(medianWeight)} (weighted and sticky picks only)`);
  }
  return reasons;
}
