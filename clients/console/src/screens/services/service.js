// The screens of one service and of one of its instances. Both read all instances, because whether one is picked
// depends on the others.

import { path } from '../../api/http.js';
import { defineScreen } from '../../live/visit.js';
import { href } from '../../router.js';
import { empty } from '../../ui/command.js';
import { searchBox, tabs, toolbar } from '../../ui/controls.js';
import { h } from '../../ui/dom.js';
import { count, durationMs, plural } from '../../ui/format.js';
import { loadProblems, problemPanel } from '../../ui/problems.js';
import { table } from '../../ui/table.js';
import {
  answer,
  facts,
  heading,
  hint,
  meter,
  name,
  notice,
  objectLink,
  pairs,
  relativeTime,
  section,
  series,
} from '../../ui/text.js';
import { loadHistory, recentEvents } from '../../ui/timeline.js';
import { firstRows } from '../claims/rows.js';
import { drainButton } from './drain.js';
import { keptButtons, overrideButtons } from './overrides.js';
import { explain, isHealthy, joinReasons, percent, poolOf, shareOf, statusBadges } from './picking.js';

/** @typedef {import('./picking.js').Instance} Instance */
/** @typedef {import('./picking.js').Pool} Pool */
/** @typedef {import('../claims/rows.js').RowLimits} Local */
/** @typedef {import('../../live/visit.js').Context<Local>} Context */
/** @typedef {{ filter: { family: string, name: string, item?: string }, pool: Pool | null, history: import('../../ui/timeline.js').History, problems: import('../../ui/problems.js').Problems }} Data */

/** All but `attached` and `detached`, which only accompany other events. */
const SHOWN_EVENTS = 'registered,updated,draining,ejected,restored,lost,expired,deregistered,configured,reset';
const SHARE_HINT =
  'Shares by weight apply to the weighted and sticky strategies. Unless the service sets a strategy, picks follow the weights. round_robin takes the picked instances in turn, and least prefers a lower load. Slow start applies to all strategies but sticky. Coracle does not count picks.';

/** @type {Omit<import('../../live/visit.js').Screen<Data, Local>, 'view'>} */
const loading = {
  local: () => ({ rowLimits: {} }),

  async load(reader, { path: [serviceName = '', item] }) {
    const filter = { family: 'services', name: serviceName, ...(item && { item }) };
    /** @type {[Schemas['ServiceInstances'] | null, Data['history'], Data['problems']]} */
    const [service, history, problems] = await Promise.all([
      reader.find(path`v1/services/${serviceName}`),
      loadHistory(reader, { ...filter, op: SHOWN_EVENTS }),
      loadProblems(reader, { family: 'services', name: serviceName }),
    ]);
    return { filter, pool: service && poolOf(service), history, problems };
  },

  dependsOn: (family, changed, _, { filter }) => family === 'services' && (changed === null || changed === filter.name),
};

export const serviceScreen = defineScreen({
  ...loading,
  view: ({ filter, pool, history, problems }, context) => [
    heading(filter.name, { parents: [['Services', href(['services'])]] }),
    answer(pool?.service.items.length ? serviceSentence(pool) : [name(filter.name), ' has no instances.']),
    problemPanel(problems),
    pool && [scopeNotice(pool), serviceFacts(pool)],
    pool?.service.items.length ? instancesSection(pool, context) : registration(filter.name),
    pool && keptSection(pool, context),
    recentEvents(history, filter),
  ],
});

export const instanceScreen = defineScreen({
  ...loading,
  view({ filter, pool, history }, context) {
    const instance = pool?.service.items.find((it) => it.id === filter.item);
    /** @type {[string, string][]} */
    const parents = [
      ['Services', href(['services'])],
      [filter.name, href(['services', filter.name])],
    ];
    return [
      heading(filter.item ?? '', { parents, actions: pool && instance && instanceButtons(pool, instance) }),
      answer(
        pool && instance ? instanceSentence(pool, instance, name(instance.id)) : 'This instance is not registered.',
      ),
      pool && instance && [scopeNotice(pool), instanceFacts(pool, instance), hint(SHARE_HINT)],
      pool && keptSection(pool, context, filter.item),
      recentEvents(history, filter),
    ];
  },
});

/** @type {(service: string) => View} */
export function registration(service) {
  const request = {
    method: 'PUT',
    path: path`v1/services/${service}/instances/web-1`,
    params: { ttl: '5m' },
    body: '{"address":"10.0.0.7","port":8080}',
  };
  return empty('This command registers an instance for five minutes:', request);
}

/** @type {(pool: Pool, instance: Instance) => View} */
function instanceButtons(pool, instance) {
  return [overrideButtons(pool, instance), drainButton(pool, instance)];
}

/** @type {(pool: Pool, instance: Instance) => View} */
function instanceLink({ service }, { id }) {
  return h('a', { href: href(['services', service.name, id]) }, name(id));
}

/** @type {(pool: Pool, instance: Instance, subject: View) => View} */
function instanceSentence(pool, instance, subject) {
  const { verdict, reasons } = explain(pool, instance);
  return [subject, ` is ${verdict}`, reasons.length > 0 && [': ', joinReasons(reasons)], '.'];
}

/** @type {(pool: Pool) => View} */
function serviceSentence(pool) {
  const { name: serviceName, items, healthy } = pool.service;
  const skipped = items.filter((it) => !pool.picked.has(it));
  const [first] = skipped;
  const health = [name(serviceName), ` has ${count(healthy)} of ${plural(items.length, 'instance')} healthy. `];
  if (!first) return [health, items.length === 1 ? 'It is picked.' : 'All are picked.'];
  if (skipped.length === 1) return [health, instanceSentence(pool, first, instanceLink(pool, first))];
  const examples = skipped.slice(0, 3).map((it) => instanceLink(pool, it));
  return [
    health,
    series(skipped.length > 3 ? [...examples, `${count(skipped.length - 3)} more`] : examples),
    ' are not picked.',
  ];
}

/** @type {(pool: Pool) => View} */
function scopeNotice({ service, scope, picked }) {
  if (service.items.length > 0 && picked.size === 0)
    return notice('bad', 'No instance can be picked, so every pick fails.');
  if (scope === 'up')
    return notice('bad', 'The service is degraded: no instance is healthy, so ejected instances are picked too.');
  const threshold = percent(service.config?.protect ?? 0);
  return (
    scope === 'expected' &&
    notice(
      'bad',
      `The service is degraded: fewer than ${threshold} of the instances are healthy (protect), so unhealthy ones are picked too. Instances that are draining, in maintenance or waiting for their first successful health check do not count, and are not picked.`,
    )
  );
}

/** @type {(pool: Pool) => View} */
function serviceFacts({ service: { config, dns_name: dnsName } }) {
  /** @type {[string, View]} */
  const dns = ['DNS name', dnsName && name(dnsName, 253)];
  if (!config) return dnsName && facts([dns]);
  return facts([
    dns,
    ['Protection threshold', Boolean(config.protect) && percent(config.protect ?? 0)],
    ['Slow start', durationMs(config.slow_start ?? '') > 0 && config.slow_start],
    ['Errors that eject', config.eject_errors === 0 ? 'never ejected' : config.eject_errors],
    ['Ejected for', config.eject_errors !== 0 && config.eject_for],
    ['Removed after expiry', config.deregister_after],
  ]);
}

/** @type {(instance: Instance) => string} */
function addressOf({ address, port }) {
  return port ? `${address.includes(':') ? `[${address}]` : address}:${port}` : address;
}

/** @type {(instance: Instance) => View} */
function tagList({ tags = [] }) {
  return tags.length > 0 && tags.map((it) => [h('span.tag', null, name(it)), ' ']);
}

/** Lists the instances that are not picked or not healthy first. @type {(pool: Pool, context: Context) => View} */
function instancesSection(pool, context) {
  const { route } = context;
  const text = route.params.get('contains')?.toLowerCase();
  /** @type {(instance: Instance) => boolean} */
  const matches = (it) =>
    !text ||
    [it.id, addressOf(it), it.zone, it.version, it.status, it.note, ...(it.tags ?? [])].some((field) =>
      field?.toLowerCase().includes(text),
    );
  /** @type {(instance: Instance) => boolean} */
  const isFine = (it) => pool.picked.has(it) && isHealthy(it);
  const found = pool.service.items.filter(matches);
  const troubled = found.filter((it) => !isFine(it));
  const rows = route.params.get('show') === 'attention' ? troubled : [...troubled, ...found.filter(isFine)];
  const permanent = pool.service.items.filter((it) => it.liveness === 'permanent').length;
  return section(
    'Instances',
    toolbar(
      searchBox(route, 'contains', 'Search instances'),
      tabs(route, 'show', 'Filter', [
        ['', `All (${count(found.length)})`],
        ['attention', `Unhealthy or not picked (${count(troubled.length)})`],
      ]),
    ),
    rows.length > 0
      ? firstRows('instances', rows, context, (shown) => instanceTable(pool, shown))
      : hint('Nothing matches.'),
    hint(SHARE_HINT),
    permanent > 0 &&
      hint(
        `${plural(permanent, 'instance is', 'instances are')} permanent. A permanent instance keeps its status even if its process has died.`,
      ),
  );
}

/** @type {(pool: Pool, context: Context, onlyId?: string) => View} */
function keptSection(pool, context, onlyId) {
  const kept = pool.service.kept_overrides?.filter((it) => it.id === (onlyId ?? it.id)) ?? [];
  if (kept.length === 0) return null;

  /** @type {(instances: Instance[]) => View} */
  const keptTable = (instances) =>
    table('Kept overrides', instances, (it) => it.id, [
      { label: 'Instance', cell: (it) => instanceLink(pool, it) },
      { label: 'Disabled', kind: 'wide', cell: (it) => it.own_status && ['yes ', it.note && name(it.note, 256)] },
      { label: 'Weight', kind: 'number', cell: (it) => it.own_weight !== undefined && count(it.weight) },
      { label: 'Gone', cell: (it) => it.lost && relativeTime(it.lost) },
      { label: 'Actions', kind: 'actions', cell: (it) => keptButtons(pool, it) },
    ]);
  return section(
    'Kept overrides',
    hint('These instances are gone. Their overrides apply again when their IDs register.'),
    firstRows('kept', kept, context, keptTable),
  );
}

/** @type {(pool: Pool, instances: Instance[]) => View} */
function instanceTable(pool, instances) {
  /** @type {(instance: Instance) => View} */
  const picking = (instance) => {
    const { verdict, reasons } = explain(pool, instance);
    return reasons.length > 0
      ? [h('strong', null, verdict), ': ', joinReasons(reasons)]
      : h('span.muted', null, verdict);
  };
  return table('Instances', instances, (it) => it.id, [
    { label: 'Instance', cell: (it) => instanceLink(pool, it) },
    { label: 'Status', kind: 'tight', cell: statusBadges },
    { label: 'Picks', kind: 'wide', cell: picking },
    { label: 'Address', cell: (it) => name(addressOf(it)) },
    instances.some((it) => it.zone) && { label: 'Zone', cell: (it) => it.zone && name(it.zone, 30) },
    instances.some((it) => it.tags?.length) && { label: 'Tags', kind: 'wide', cell: tagList },
    instances.some((it) => it.load !== undefined) && {
      label: 'Load',
      kind: 'number',
      cell: (it) => it.load?.toFixed(2),
    },
    { label: 'Weight', kind: 'number', cell: (it) => count(it.weight) },
    { label: 'Share by weight', kind: 'number', cell: (it) => pool.picked.has(it) && percent(shareOf(pool, it)) },
    { label: 'Actions', kind: 'actions', cell: (it) => instanceButtons(pool, it) },
  ]);
}

/** @type {(pool: Pool, instance: Instance) => View} */
function instanceFacts(pool, instance) {
  const { session, ttl, zone, version, scheme, up_since: upSince } = instance;
  const share = shareOf(pool, instance);
  return facts([
    ['Status', statusBadges(instance)],
    ['Note', instance.note && name(instance.note, 256)],
    ['Address', name((scheme ? `${scheme}://` : '') + addressOf(instance), 300)],
    ['Own status', instance.own_status],
    ['Weight', count(instance.weight)],
    ['Own weight', instance.own_weight !== undefined && count(instance.own_weight)],
    ['Share by weight', [meter(share), percent(share)]],
    ['Load', instance.load],
    ['Zone', zone && name(zone)],
    ['Version', version && name(version)],
    [
      'Kept alive by',
      session
        ? objectLink('sessions', session, ttl ? `a TTL of ${ttl}` : `session ${session}`)
        : 'nothing: it is permanent',
    ],
    ['Registered', relativeTime(instance.registered)],
    ['Came up', upSince && relativeTime(upSince)],
    ['Generation', instance.generation],
    ['Tags', tagList(instance)],
    ['Ports', pairs(instance.ports)],
    ['Metadata', pairs(instance.meta)],
  ]);
}
