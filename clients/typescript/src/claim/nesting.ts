/**
 * Tracks which locks enclose an acquire, so that the cluster can detect a deadlock across their sessions. Callers
 * declare that, because async context also reaches the tasks that a block starts and does not await.
 */

import { invalid } from '../arguments.js';
import type { Held } from './held.js';

/** The most sessions that the server accepts in the header. */
const MAX_SESSIONS = 32;

interface Level {
  readonly held: Held;
  readonly session: string;
}

/** Each held lock with its enclosing locks, the innermost last. */
const levels = new WeakMap<Held, readonly Level[]>();

export class Nesting {
  readonly #enclosing: readonly Level[];

  constructor(within: Held | undefined) {
    const enclosing = within === undefined ? [] : levels.get(within);
    if (!enclosing) throw invalid('within', 'a held lock, from acquire or run', within);
    this.#enclosing = enclosing;
  }

  /** Returns the headers for an acquire by `session`, or by a new private one. */
  headers(session?: string): Record<string, string> | undefined {
    const others = this.#stillHeld().filter((level) => level.session !== session);
    if (others.length === 0) return undefined;
    const innermost = [...new Set(others.map((level) => level.session).reverse())].slice(0, MAX_SESSIONS);
    return { 'coracle-within': innermost.reverse().join(', ') };
  }

  /** Records the lock that was acquired, and returns it. */
  add(held: Held, session: string): Held {
    levels.set(held, [...this.#stillHeld(), { held, session }]);
    return held;
  }

  #stillHeld(): Level[] {
    return this.#enclosing.filter(({ held }) => held.validFor > 0);
  }
}
