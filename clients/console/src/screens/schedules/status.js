// Describes a schedule's timing, its state and its runs.

import { h } from '../../ui/dom.js';
import { clockTime, count, elapsed } from '../../ui/format.js';
import { badge, name, objectLink, relativeTime } from '../../ui/text.js';

/** @typedef {Schemas['Schedule']} Schedule */
/** @typedef {Schemas['ScheduleRun']} Run */

/** @type {Map<string, import('../../ui/text.js').Tone>} */
const RUN_TONES = new Map([
  ['succeeded', 'ok'],
  ['published', 'ok'],
  ['failed', 'bad'],
  ['missed', 'bad'],
  ['skipped', 'warn'],
]);

/** @type {(config: Schedule['config']) => View} */
export function timing({ cron, zone, every, at }) {
  if (cron) return [h('code', null, name(cron)), zone && [' ', name(zone)]];
  return every ? `every ${every}` : at && `once, at ${clockTime(at)}`;
}

/** @type {(config: Schedule['config']) => View} */
export function target({ queue, topic }) {
  return queue ? objectLink('queues', queue) : topic && objectLink('topics', topic);
}

/** @type {(run: Run) => View} */
export function runBadge({ state, count: times }) {
  return badge(RUN_TONES.get(state) ?? 'idle', times > 1 ? `${state} ${count(times)} times` : state);
}

/** @type {(schedule: Schedule) => View} */
export function stateBadge({ paused, blocked, next }) {
  if (paused) return badge('idle', 'paused');
  if (blocked) return badge('bad', 'blocked');
  return next.length > 0 ? badge('ok', 'active') : badge('idle', 'finished');
}

/** A due time. One that has passed is waiting for its jitter, or is blocked. @type {(time: string) => View} */
export function dueTime(time) {
  return elapsed(time) < -1000 ? relativeTime(time) : elapsed(time) < 1000 ? 'now' : ['due ', relativeTime(time)];
}

/** The sentences that follow a schedule's name. @type {(schedule: Schedule) => View} */
export function statusSentence(schedule) {
  const [latest] = schedule.runs;
  return [nextClause(schedule), ' ', latest ? runSentence(latest) : 'It has not run yet.'];
}

/** @type {(schedule: Schedule) => View} */
function nextClause({ paused, blocked, next: [next] }) {
  if (paused) return 'is paused.';
  if (!next) return 'has no more due times.';
  if (blocked) return [`was due at ${clockTime(next)}, but cannot fire and keeps trying: “`, name(blocked, 300), '”.'];
  return elapsed(next) < -1000 ? ['is next due ', relativeTime(next), '.'] : 'is due now.';
}

/** @type {(run: Run) => View} */
function runSentence({ state, time, ended, count: times }) {
  const latest = times > 1 ? `Its latest ${count(times)} times were` : 'Its latest time was';
  if (state === 'missed') return `${latest} missed.`;
  if (state === 'skipped') return `${latest} skipped, because an earlier run was still active.`;
  if (state === 'active') return ['Its latest run, from ', relativeTime(time), ', is waiting or in flight.'];
  const verb = state === 'succeeded' || state === 'failed' ? state : `was ${state}`;
  return [`Its latest run ${verb} `, relativeTime(ended ?? time), '.'];
}
