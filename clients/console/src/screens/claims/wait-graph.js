// Loads who waits for whom: sessions list what they wait for, and those objects list their holders.

import { path } from '../../api/http.js';
import { blockersOf, isClaimFamily, keyOf, readClaims } from './state.js';

/** @typedef {import('./state.js').Claims} Claims */
/**
 * What was read. An entry is `null` if it is gone or the user may not read it, and absent if it is beyond the limits.
 * @typedef {object} WaitGraph
 * @property {Map<string, Schemas['Session'] | null>} sessions By ID.
 * @property {Map<string, Claims | null>} objects By {@link keyOf}.
 * @property {Schemas['SessionWait'] & { session: string }} [start] A wait that is known even if its session is hidden.
 */

/** The number of waits that are followed in a row, of branches at each step, and of requests in total. */
export const LIMITS = { depth: 4, width: 3, requests: 24 };

/** @type {() => WaitGraph} */
export function emptyGraph() {
  return { sessions: new Map(), objects: new Map() };
}

/**
 * Returns what a session waits for, most relevant first. Waiting in an election or for messages is usually routine.
 * @type {(graph: WaitGraph, session: string) => Schemas['SessionWait'][]}
 */
export function waitsOf({ sessions, start }, session) {
  const known = start?.session === session ? [start] : [];
  const others = (sessions.get(session)?.waits ?? []).filter((wait) => !known.some((it) => keyOf(it) === keyOf(wait)));
  /** @type {(wait: Schemas['SessionWait']) => number} */
  const rank = ({ family }) => Number(family !== 'locks' && family !== 'semaphores');
  return [...known, ...others.sort((a, b) => rank(a) - rank(b))];
}

/**
 * Adds what the given sessions wait for to the graph, level by level, so that the nearest blockers are read first.
 * @type {(reader: Reader, graph: WaitGraph, roots: string[]) => Promise<WaitGraph>}
 */
export async function followWaits(reader, graph, roots) {
  let budget = LIMITS.requests;
  /**
   * @template Value
   * @param {Map<string, Value>} into
   * @param {[key: string, read: () => Promise<Value>][]} wanted
   * @returns {Promise<void>}
   */
  async function fill(into, wanted) {
    const missing = [...new Map(wanted)].filter(([key]) => !into.has(key)).slice(0, budget);
    budget -= missing.length;
    await Promise.all(missing.map(async ([key, read]) => into.set(key, await read())));
  }

  let level = roots.slice(0, LIMITS.width);
  for (let depth = 0; level.length > 0; depth += 1) {
    await fill(
      graph.sessions,
      level.map((id) => [id, () => reader.findVisible(path`v1/sessions/${id}`)]),
    );
    if (depth === LIMITS.depth) break;
    const waits = level
      .flatMap((session) =>
        waitsOf(graph, session)
          .slice(0, LIMITS.width)
          .map((wait) => ({ ...wait, session })),
      )
      .filter((wait) => isClaimFamily(wait.family));
    await fill(
      graph.objects,
      waits.map((wait) => [keyOf(wait), () => readClaims(reader, 'findVisible', wait)]),
    );
    const blockers = waits.flatMap((wait) => {
      const claims = graph.objects.get(keyOf(wait));
      return claims ? blockersOf(claims, wait.session).slice(0, LIMITS.width) : [];
    });
    level = [...new Set(blockers.map((it) => it.session))];
  }
  return graph;
}

/** Whether a change may affect the graph. @type {(graph: WaitGraph, family: string, name: string | null) => boolean} */
export function affectsGraph({ sessions, objects }, family, name) {
  if (family === 'sessions') return name === null ? sessions.size > 0 : sessions.has(name);
  return name === null
    ? [...objects.keys()].some((key) => key.startsWith(`${family}/`))
    : objects.has(keyOf({ family, name }));
}
