// The screen of one lock, semaphore or election: who holds it, who waits, and what the holder waits for in turn.

import { defineScreen } from '../../live/visit.js';
import { href } from '../../router.js';
import { empty } from '../../ui/command.js';
import { h } from '../../ui/dom.js';
import { count } from '../../ui/format.js';
import { loadProblems, problemPanel } from '../../ui/problems.js';
import { table } from '../../ui/table.js';
import { age, answer, badge, heading, hint, name, ownerLink, section } from '../../ui/text.js';
import { loadHistory, recentEvents } from '../../ui/timeline.js';
import { chainSection } from './chain.js';
import { affectsEtcdClaim, etcdHint, etcdWarning, isClaimedThroughEtcd } from './etcd.js';
import { nameClaims } from './names.js';
import { firstRows } from './rows.js';
import { sentence } from './sentence.js';
import { keyOf, readClaims } from './state.js';
import { affectsGraph, emptyGraph, followWaits, waitsOf } from './wait-graph.js';

/** @typedef {import('./state.js').Claim} Claim */
/** @typedef {import('./state.js').Claims} Claims */
/** @typedef {import('./kind.js').Kind} Kind */
/** @typedef {import('./wait-graph.js').WaitGraph} WaitGraph */
/** @typedef {import('./rows.js').RowLimits} Local */
/** @typedef {import('../../live/visit.js').Context<Local>} Context */

/** @type {(kind: Kind) => import('../../live/visit.js').AnyScreen} */
export function objectScreen(kind) {
  return defineScreen({
    /** @type {() => Local} */
    local: () => ({ rowLimits: {} }),

    async load(reader, route) {
      const object = { family: kind.family, name: route.path.join('/') };
      const [claims, history, problems, isEtcdClaim] = await Promise.all([
        readClaims(reader, 'find', object),
        loadHistory(reader, object),
        loadProblems(reader, object),
        isClaimedThroughEtcd(reader, object),
      ]);
      const graph = emptyGraph();
      graph.objects.set(keyOf(object), claims);
      const next = claims?.waiters[0];
      if (next) graph.start = { ...object, session: next.session, position: 1 };
      await followWaits(reader, graph, claims ? chainRoots(claims).map((it) => it.session) : []);
      await nameClaims(reader, [claims]);
      return { object, claims, history, graph, problems, isEtcdClaim };
    },

    dependsOn: (family, changed, _, { object, graph }) =>
      affectsGraph(graph, family, changed) || affectsEtcdClaim(object, family, changed),

    view({ object, claims, history, graph, problems, isEtcdClaim }, context) {
      const isUnused = !claims || (claims.holders.length + claims.waiting === 0 && !claims.lock?.closed_until);
      return [
        heading(object.name, {
          parents: [[kind.title, href([kind.family])]],
          actions: claims && kind.actions?.(claims),
        }),
        answer(claims ? sentence(claims, name(object.name)) : [name(object.name), kind.absent]),
        problemPanel(problems),
        isEtcdClaim && etcdWarning(object),
        claims && kind.details(claims),
        isUnused && !claims?.semaphore && empty(kind.example.sentence, kind.example.request(object.name)),
        claims && [
          hasChain(claims, graph) && chainSection(graph, chainRoots(claims)),
          holdersSection(kind, claims, graph, context),
          waitersSection(claims, context),
        ],
        isEtcdClaim === null && etcdHint(object.family),
        recentEvents(history, object),
      ];
    },
  });
}

/** The chain starts at the next waiter or, if there is none, at the holders. @type {(claims: Claims) => Claim[]} */
function chainRoots({ waiters, holders }) {
  return waiters.length > 0 ? waiters.slice(0, 1) : holders;
}

/** Candidates wait routinely, so an election has a chain only if its leader waits. @type {(claims: Claims, graph: WaitGraph) => boolean} */
function hasChain({ election, waiting, holders }, graph) {
  return (waiting > 0 && !election) || holders.some((it) => waitsOf(graph, it.session).length > 0);
}

/** The columns for what a claim asks for. @type {(claims: Claims) => (import('../../ui/table.js').Column<Claim> | false)[]} */
function termColumns({ family }) {
  return [
    family === 'locks' && {
      label: 'Mode',
      kind: 'tight',
      cell: (it) => [it.mode, (it.count ?? 1) > 1 && `, acquired ${it.count} times`],
    },
    family === 'semaphores' && { label: 'Permits', kind: 'number', cell: (it) => count(it.permits ?? 0) },
    family === 'elections' && { label: 'Priority', kind: 'number', cell: (it) => it.priority },
  ];
}

/** @type {(rows: Claim[]) => import('../../ui/table.js').Column<Claim> | false} */
function noteColumn(rows) {
  return (
    rows.some((it) => it.note) && { label: 'Note', kind: 'wide', cell: (it) => it.note && name(it.note, Infinity) }
  );
}

/** @type {(kind: Kind, claims: Claims, graph: WaitGraph, context: Context) => View} */
function holdersSection({ labels }, claims, graph, context) {
  const title = claims.election ? 'Leader' : 'Holders';
  /** @type {(holder: Claim) => View} */
  const trouble = ({ session, overdue }) => {
    const state = graph.sessions.get(session)?.state ?? 'active';
    return [overdue && [' ', badge('bad', 'overdue')], state !== 'active' && [' ', badge('warn', state)]];
  };
  /** @type {(rows: Claim[]) => View} */
  const draw = (rows) =>
    table(title, rows, (it) => it.session, [
      { label: labels.holder, cell: (it) => [ownerLink(it), trouble(it)] },
      ...termColumns(claims),
      { label: labels.heldFor, kind: 'number', cell: (it) => age(it.since) },
      { label: 'Fencing token', kind: 'number', cell: (it) => it.token },
      noteColumn(rows),
    ]);
  const { holders, hasMoreHolders } = claims;
  return (
    holders.length > 0 &&
    section(
      title,
      firstRows('holders', holders, context, draw),
      hasMoreHolders && hint(`There are more holders, but the API lists only the oldest ${count(holders.length)}.`),
    )
  );
}

/** @type {(claims: Claims, context: Context) => View} */
function waitersSection(claims, context) {
  const title = claims.election ? 'Candidates' : 'Wait queue';
  /** @type {(waiter: Claim) => View} */
  const upgrade = (waiter) =>
    waiter.position === 1 &&
    claims.holders.some((it) => it.session === waiter.session) &&
    h('span.muted', null, ' upgrading its shared hold');
  /** @type {(rows: Claim[]) => View} */
  const draw = (rows) =>
    table(title, rows, (it) => it.session, [
      {
        label: claims.election ? 'Candidate' : 'Waiter',
        cell: (it) => [h('span.position', null, `${it.position}.`), ' ', ownerLink(it), upgrade(it)],
      },
      ...termColumns(claims),
      { label: 'Waiting for', kind: 'number', cell: (it) => age(it.since) },
      noteColumn(rows),
    ]);
  return claims.waiters.length > 0 && section(title, firstRows('waiters', claims.waiters, context, draw));
}
