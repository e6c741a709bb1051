// Draws the chain of who waits for whom. It is a nested list that reads as a sentence, and the style sheet adds the
// boxes and arrows.

import { h } from '../../ui/dom.js';
import { count, plural } from '../../ui/format.js';
import { age, badge, hint, name, notice, objectLink, relativeTime, section, series } from '../../ui/text.js';
import { NOUNS, blockersOf, isClaimFamily, keyOf } from './state.js';
import { LIMITS, waitsOf } from './wait-graph.js';

/**
 * A session in the chain, with the claim through which it was reached.
 * @typedef {Partial<import('./state.js').Claim> & { session: string, isLeader?: boolean }} Party
 */
/**
 * One pass over the graph, and what it has found so far.
 * @typedef {object} Walk
 * @property {import('./wait-graph.js').WaitGraph} graph
 * @property {Set<string>} expanded The sessions whose waits are already drawn.
 * @property {Party[] | null} cycle The first cycle.
 * @property {boolean} isCut Whether something was left out because of the limits.
 */

/**
 * @param {import('./wait-graph.js').WaitGraph} graph
 * @param {Party[]} roots The sessions at which the chain starts.
 * @returns {View}
 */
export function chainSection(graph, roots) {
  /** @type {Walk} */
  const walk = { graph, expanded: new Set(), cycle: null, isCut: false };
  const tree = branches(walk, roots, 'session', (root) => partyItem(walk, root, []));
  const { cycle, isCut } = walk;
  return section(
    'Who waits for whom',
    cycle &&
      notice(
        'bad',
        series(cycle.map((it) => partyLink(walk, it))),
        ' wait for each other in a cycle. It is a deadlock unless one of them gives up, or another holder releases.',
      ),
    h('div.chain', null, tree),
    isCut &&
      hint(
        `The picture is incomplete: it follows at most ${LIMITS.depth} waits in a row and ${LIMITS.width} branches at each step, with ${LIMITS.requests} requests. Open a name to continue from there.`,
      ),
  );
}

/**
 * @template Item
 * @param {Walk} walk
 * @param {Item[]} items
 * @param {string} noun
 * @param {(item: Item) => View} draw
 * @returns {View}
 */
function branches(walk, items, noun, draw) {
  const more = items.length - LIMITS.width;
  walk.isCut ||= more > 0;
  const rest = more > 0 && h('li', { key: 'more' }, h('div.rest', null, `and ${plural(more, `more ${noun}`)}`));
  return items.length > 0 && h('ul', null, items.slice(0, LIMITS.width).map(draw), rest);
}

/** A hidden session has no page to link to. @type {(walk: Walk, party: Party) => View} */
function partyLink({ graph }, { session, owner }) {
  const found = graph.sessions.get(session);
  const label = owner || found?.name || session;
  return found === null ? name(label) : objectLink('sessions', session, label);
}

/** Draws a session and its waits. `before` has the sessions that led to it. @type {(walk: Walk, party: Party, before: Party[]) => View} */
function partyItem(walk, party, before) {
  const session = walk.graph.sessions.get(party.session);
  const waits = waitsOf(walk.graph, party.session);
  const loopStart = before.findIndex((it) => it.session === party.session);
  // Processes that stand by for each other's leadership are not stuck.
  const isCycle = loopStart >= 0 && ![...before.slice(loopStart + 1), party].some((it) => it.isLeader);
  /** @type {View} */
  let ending = null;
  if (isCycle) {
    walk.cycle ??= before.slice(loopStart);
    ending = badge('bad', 'cycle');
  } else if (waits.length === 0 && session !== undefined) {
    ending = session ? 'waits for nothing' : 'you may not read this session, or it has just ended';
  } else if (walk.expanded.has(party.session)) {
    ending = 'its waits are already shown';
  } else if (waits.length === 0 || before.length === LIMITS.depth) {
    walk.isCut = true;
    ending = 'not followed further';
  }
  if (!ending) walk.expanded.add(party.session);

  const box = h(
    'div.party',
    { class: isCycle ? 'bad' : session === null ? 'hidden' : session?.waits.length === 0 ? 'last' : '' },
    h('div.who', null, partyLink(walk, party)),
    party.since &&
      h(
        'div',
        null,
        party.token === undefined ? 'waiting for ' : party.isLeader ? 'leading for ' : 'holding for ',
        age(party.since),
      ),
    party.overdue && h('div', null, badge('bad', 'overdue')),
    session && session.state !== 'active' && h('div', null, badge('warn', session.state)),
    ending && h('div', null, ending),
  );
  const next =
    !ending && branches(walk, waits, 'wait', (wait) => waitItem(walk, wait, party.session, [...before, party]));
  return h('li', { key: party.session }, box, next);
}

/** Draws one wait as an arrow to its blockers. @type {(walk: Walk, wait: Schemas['SessionWait'], session: string, before: Party[]) => View} */
function waitItem(walk, wait, session, before) {
  const { family, position } = wait;
  const claims = walk.graph.objects.get(keyOf(wait));
  const blockers = claims ? blockersOf(claims, session) : [];
  const verb = isClaimFamily(family)
    ? `${family === 'elections' ? 'is a candidate in' : 'waits for'} ${NOUNS[family]} `
    : `waits at ${family.replace(/s$/, '')} `;
  walk.isCut ||= isClaimFamily(family) && claims === undefined;
  const arrow = h(
    'div.wait',
    { class: blockers.length > 0 && 'blocked' },
    h('div', null, verb, objectLink(family, wait.name)),
    isClaimFamily(family) &&
      h(
        'div',
        null,
        claims && claims.waiting > 1 && `position ${count(position)} of ${count(claims.waiting)}, `,
        relation(claims, blockers),
      ),
  );
  return h(
    'li',
    { key: keyOf(wait) },
    arrow,
    branches(walk, blockers, 'holder', (it) => partyItem(walk, { ...it, isLeader: family === 'elections' }, before)),
  );
}

/** @type {(claims: import('./state.js').Claims | null | undefined, blockers: Party[]) => View} */
function relation(claims, [first]) {
  if (claims === undefined) return 'not followed further';
  if (claims === null) return 'which you may not read';
  if (first?.token !== undefined) return claims.election ? 'led by' : 'held by';
  if (first) return 'queued behind';
  const until = claims.lock?.closed_until;
  return until ? ['delayed, available ', relativeTime(until)] : 'available, but acquired together with other locks';
}
