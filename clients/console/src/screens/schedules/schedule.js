// The screen of one schedule: its recent runs, its next times, and why it cannot fire.

import { may } from '../../api/account.js';
import { path } from '../../api/http.js';
import { defineScreen } from '../../live/visit.js';
import { href } from '../../router.js';
import { empty } from '../../ui/command.js';
import { h } from '../../ui/dom.js';
import { clockTime, count, duration } from '../../ui/format.js';
import { loadProblems, problemPanel } from '../../ui/problems.js';
import { table } from '../../ui/table.js';
import { answer, facts, heading, hint, name, prose, section } from '../../ui/text.js';
import { valueBlock } from '../../ui/value.js';
import { actionButtons } from './actions.js';
import { createRequest } from './list.js';
import { dueTime, runBadge, statusSentence, target, timing } from './status.js';

/** @typedef {import('./status.js').Schedule} Schedule */

export const scheduleScreen = defineScreen({
  async load(reader, { path: [scheduleName] }) {
    /** @type {[Schedule | null, import('../../ui/problems.js').Problems]} */
    const [schedule, problems] = await Promise.all([
      reader.find(path`v1/schedules/${scheduleName}`),
      loadProblems(reader, { family: 'schedules', name: scheduleName }),
    ]);
    return { schedule, problems };
  },

  dependsOn: (family, changed, route, { schedule }) =>
    family === 'schedules' && (changed === null || changed === (schedule?.name ?? route.path[0])),

  view({ schedule, problems }, { route }) {
    const [scheduleName] = route.path;
    const title = heading(scheduleName, {
      parents: [['Schedules', href(['schedules'])]],
      actions: schedule && actionButtons(schedule),
    });
    if (!schedule) {
      const create = may('configure', 'schedules', scheduleName) && empty('Create it:', createRequest(scheduleName));
      return [title, answer('This schedule does not exist.'), create];
    }
    const { config, totals, next, runs } = schedule;
    return [
      title,
      answer(name(schedule.name), ' ', statusSentence(schedule)),
      problemPanel(problems),
      facts([
        ['Timing', timing(config)],
        [config.topic ? 'Topic' : 'Queue', target(config)],
        ['Fired', count(totals.fired)],
        ['Succeeded', config.queue && count(totals.succeeded)],
        ['Failed', config.queue && count(totals.failed)],
        ['Cancelled', totals.cancelled > 0 && count(totals.cancelled)],
        ['Skipped', config.queue && count(totals.skipped)],
        ['Missed', count(totals.missed)],
      ]),
      section('Recent runs', runs.length > 0 ? runTable(schedule) : hint('There are no runs yet.')),
      next.length > 0 && section('Next times', nextTable(next), hint('The times are in your own time zone.')),
      settings(config),
      config.message && section('Message', valueBlock(config.message)),
    ];
  },
});

/** @type {(schedule: Schedule) => View} */
function runTable({ runs, config: { queue } }) {
  return table('Recent runs', runs, (it) => it.id, [
    { label: 'Time', kind: 'tight', cell: (it) => clockTime(it.time) },
    { label: 'Result', kind: 'tight', cell: runBadge },
    { label: 'Run ID', kind: 'wide', cell: (it) => name(it.id) },
    runs.some((it) => it.message_id) && {
      label: 'Message',
      kind: 'tight',
      cell: ({ message_id: id }) =>
        id && queue && may('read', 'queues', queue) ? h('a', { href: href(['queues', queue, id]) }, id) : id,
    },
    runs.some((it) => it.started) && {
      label: 'Started after',
      kind: 'number',
      cell: ({ time, started }) => started && duration(Date.parse(started) - Date.parse(time)),
    },
    runs.some((it) => it.ended) && {
      label: 'Ended after',
      kind: 'number',
      cell: ({ time, ended }) => ended && duration(Date.parse(ended) - Date.parse(time)),
    },
    runs.some((it) => it.attempts || it.reason) && { label: 'Details', kind: 'wide', cell: runDetails },
  ]);
}

/** @type {(run: import('./status.js').Run) => View} */
function runDetails({ state, attempts, worker, reason }) {
  return [
    attempts ? [`Attempt ${count(attempts)}`, worker && [' on ', name(worker)], '. '] : null,
    reason && [state === 'failed' || state === 'missed' ? 'Reason: ' : 'Last failure: ', prose(reason, Infinity)],
  ];
}

/** @type {(times: string[]) => View} */
function nextTable(times) {
  return table('Next times', times, (it) => it, [
    { label: 'Time', kind: 'tight', cell: clockTime },
    { label: 'From now', kind: 'wide', cell: dueTime },
  ]);
}

/** @type {(config: Schedule['config']) => View} */
function settings(config) {
  const { on_overlap: overlap, catch_up: catchUp, catch_up_limit: limit, grace, jitter } = config;
  return section(
    'Settings',
    facts([
      ['On overlap', overlap],
      ['Catch up', limit ? `${catchUp}, up to ${count(limit)}` : catchUp],
      ['Grace period', grace],
      ['Jitter', jitter === '0s' ? 'none' : jitter],
      ['Starting deadline', config.starting_deadline],
      ['Maximum attempts', config.max_attempts && count(config.max_attempts)],
      ['Priority', config.priority && count(config.priority)],
    ]),
  );
}
