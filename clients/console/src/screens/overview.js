// The Overview screen: whether a node can be lost right now, and what needs attention.

import { defineScreen } from '../live/visit.js';
import { SCREEN_LABELS, href } from '../router.js';
import { h } from '../ui/dom.js';
import { bytes, count, elapsed, plural } from '../ui/format.js';
import { plot } from '../ui/plot.js';
import { problemList, toneOf } from '../ui/problems.js';
import { table } from '../ui/table.js';
import {
  answer,
  badge,
  facts,
  heading,
  hint,
  meter,
  name,
  objectLink,
  relativeTime,
  section,
  series,
} from '../ui/text.js';

/** @typedef {Schemas['Summary']} Summary */
/** @typedef {Summary['members'][number]} Member */

const overview = defineScreen({
  /** @type {(reader: Reader) => Promise<Summary>} */
  load: (reader) => reader.get('v1/summary'),
  stream: { path: 'v1/summary?watch=true', data: (frame) => frame.summary },

  view: (summary, { isOffline }) => [
    heading('Overview'),
    section('Needs attention', attention(summary, isOffline)),
    summary.deadlocks.length > 0 && section('Rejected deadlocks', deadlockTable(summary)),
    section(
      'Members',
      answer(isOffline ? unknownTolerance(summary) : tolerance(summary)),
      memberTable(summary),
      storageFacts(summary),
    ),
    section(`The last hour on ${summary.node}`, plots(summary.samples ?? [])),
    section('Contents', counts(summary)),
  ],
});

/** @type {() => import('../live/visit.js').AnyScreen} */
export function screenFor() {
  return overview;
}

/** @type {(summary: Summary, isOffline: boolean) => View} */
function attention({ attention: items, counted_at: countedAt }, isOffline) {
  if (items.length > 0) return problemList(items);
  if (isOffline) return hint('The last report had no problems.');
  return countedAt ? verdict('ok', 'Nothing needs attention.') : hint('The node is still checking its objects.');
}

/** @type {(tone: import('../ui/text.js').Tone, text: string) => View} */
function verdict(tone, text) {
  return h('strong.verdict', { class: tone }, text);
}

/** The last summary counts this node as healthy, although it may be the one that has failed. @type {(summary: Summary) => View} */
function unknownTolerance({ members, node, time }) {
  const others = members.filter((it) => it.name !== node).map((it) => consoleLink(it, node));
  return [
    verdict('bad', 'It is unknown whether you can lose a node.'),
    [' This page is disconnected from ', name(node), ', and shows its last report, from ', relativeTime(time), '.'],
    others.length > 0 && [' The other members are ', series(others), '.'],
  ];
}

/** @type {(summary: Summary) => View} */
function tolerance({ leader, voters, healthy_voters: healthy, fault_tolerance: spare }) {
  if (!leader)
    return [
      verdict('bad', 'This node has no leader.'),
      ' It cannot accept writes until a majority of the voters can reach each other.',
    ];
  if (voters === 1)
    return [
      verdict('warn', 'You cannot lose a node.'),
      ' The cluster has a single voter; with three, it would survive the loss of one.',
    ];
  const state = [
    healthy === voters
      ? ` All ${voters} voters are healthy`
      : ` ${healthy} of ${voters} voters ${healthy === 1 ? 'is' : 'are'} healthy`,
    ', and ',
    name(leader),
    ' is the leader.',
  ];
  return [
    spare > 0 ? verdict('ok', `You can lose ${plural(spare, 'node')}.`) : verdict('bad', 'You cannot lose a node.'),
    state,
  ];
}

/** @type {(summary: Summary) => View} */
function memberTable({ members, node, attention: items }) {
  return table('Members', members, (it) => it.id, [
    { label: 'Name', cell: (it) => [consoleLink(it, node), it.name === node && h('span.muted', null, ' this node')] },
    { label: 'Role', kind: 'tight', cell: (it) => (it.leader ? h('strong', null, 'leader') : it.role) },
    { label: 'State', cell: memberState },
    { label: 'Lag', kind: 'number', cell: ({ lag }) => typeof lag === 'number' && plural(lag, 'entry', 'entries') },
    { label: 'Fsync', kind: 'number', cell: (it) => it.fsync },
    { label: 'Disk', kind: 'tight', cell: (it) => disk(it, items) },
    members.some((it) => it.certificate_expires) && {
      label: 'Certificate',
      kind: 'tight',
      cell: (it) => it.certificate_expires && expiry(it.certificate_expires),
    },
    { label: 'Version', kind: 'tight', cell: (it) => it.version && name(it.version) },
  ]);
}

/** Links to another member's console, which still works if this node fails. @type {(member: Member, node: string) => View} */
function consoleLink(member, node) {
  const isLink = member.name !== node && /^https?:\/\//.test(member.client_url);
  return isLink ? h('a', { href: member.client_url, title: member.client_url }, name(member.name)) : name(member.name);
}

/** @type {(member: Member) => View} */
function memberState({ state, problem }) {
  const label = state === 'up' ? badge(problem ? 'warn' : 'ok', 'up') : badge(state === 'down' ? 'bad' : 'warn', state);
  return [label, problem && [' ', name(problem, 200)]];
}

/** @type {(member: Member, problems: Summary['attention']) => View} */
function disk({ name: member, disk_free_bytes: free, disk_total_bytes: total }, problems) {
  const problem = problems.find((it) => it.kind === 'disk' && it.name === member);
  return typeof free === 'number' && total ? [usage(1 - free / total, problem), `${bytes(free)} free`] : null;
}

/** @type {(fraction: number, problem: Summary['attention'][number] | undefined) => View} */
function usage(fraction, problem) {
  return meter(fraction, problem && toneOf(problem));
}

/** @type {(time: string) => View} */
function expiry(time) {
  return [elapsed(time) > 0 ? 'expired ' : 'expires ', relativeTime(time)];
}

/** @type {(history: NonNullable<Summary['history']>) => View} */
function historySize({ oldest_at: oldest, bytes: size, missing_changes: missing }) {
  return [
    bytes(size),
    oldest && [', oldest change ', relativeTime(oldest)],
    missing > 0 && [' ', badge('warn', `${plural(missing, 'change')} missing`)],
  ];
}

/** @type {(summary: Summary) => View} */
function storageFacts({
  storage: { used_bytes: used, quota_bytes: quota },
  attention: items,
  history,
  revision,
  token_expiry: token,
  cluster_id: id,
}) {
  return facts([
    [
      'Storage quota',
      [
        usage(
          used / quota,
          items.find((it) => it.kind === 'quota'),
        ),
        `${bytes(used)} of ${bytes(quota)}`,
      ],
    ],
    ['History on this node', history && historySize(history)],
    ['Next token to expire', token && [name(token.name), ' ', expiry(token.expires)]],
    ['Revision', revision],
    ['Cluster ID', h('code', null, id)],
  ]);
}

/** @type {(samples: NonNullable<Summary['samples']>) => View} */
function plots(samples) {
  if (samples.length < 2)
    return hint('The node takes a sample every 10 seconds. The plots appear after the second one.');
  /** @type {(number: number) => string} */
  const rate = (number) => (number > 0 && number < 10 ? number.toFixed(1) : count(number));
  /** @type {(label: string, field: Exclude<keyof (typeof samples)[number], 'time'>, format: (value: number) => string) => View} */
  const of = (label, field, format) =>
    plot(
      label,
      samples.map((it) => ({ time: it.time, value: it[field] })),
      format,
    );
  return h(
    'div.plots',
    null,
    of('Requests/s', 'requests', rate),
    of('Writes/s', 'writes', rate),
    of('Errors/s', 'errors', rate),
    of('Sessions', 'sessions', count),
    of('Live data', 'used_bytes', bytes),
  );
}

/** @type {(summary: Summary) => View} */
function counts(summary) {
  if (summary.counts.length === 0) return hint('The node is still counting.');
  return facts(
    [...SCREEN_LABELS].map(([family, label]) => {
      const counted = summary.counts.find((it) => it.family === family);
      return [label, counted && h('a', { href: href([family === 'kv' ? 'keys' : family]) }, count(counted.total))];
    }),
  );
}

/** @type {(summary: Summary) => View} */
function deadlockTable({ deadlocks }) {
  return table('Rejected deadlocks', deadlocks, (it) => it.time + it.message, [
    { label: 'Time', kind: 'tight', cell: (it) => relativeTime(it.time) },
    { label: 'Locks', cell: (it) => series(it.locks.map((lock) => objectLink('locks', lock))) },
    { label: 'Cycle', kind: 'wide', cell: (it) => name(it.message, 600) },
  ]);
}
