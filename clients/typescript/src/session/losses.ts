/**
 * A client's one stream of changes to its sessions. It only brings renewals forward. They decide what was lost, so a
 * stream that fails or lags costs time but no safety.
 */

import { isAborted } from '../abort.js';
import { now, sleep } from '../clock.js';
import type { Core } from '../core.js';
import { isUnauthenticated, messageOf } from '../errors.js';
import type { ChangedNames } from '../generated/types.js';
import { warn } from '../log.js';
import { follow, positionIn } from '../stream.js';
import type { Frame, FrameReader } from '../stream.js';
import { segment } from '../transport/url.js';
import type { Query } from '../transport/url.js';

/** How long a session is listened to before it causes any request, so that a short hold causes none. */
const DELAY = 500;
/** Paces the frames of the stream, and the renewals that it brings forward. */
const INTERVAL = 250;
/** How many sessions that only may have changed are renewed per interval. */
const MAX_DOUBTFUL = 5;
const RETRY_DELAY = 1000;
const ALL = Symbol('all sessions');

/** What a stream covers: one session ID, or all sessions. */
type Scope = string | typeof ALL;

export interface WatchedSession {
  readonly id: string;
  /** The revision up to which renewals have reported the session's losses. */
  readonly revision: number;
  renewNow(): void;
}

interface Listener {
  readonly session: WatchedSession;
  readonly since: number;
  /** The revision by which the session has changed, or 0. */
  changedAt: number;
  /** The revision by which it may have changed, or 0. */
  doubtedAt: number;
}

/** Marks the sessions that one stream reports. */
class LossReader implements FrameReader<'changed'> {
  readonly scope: Scope;
  /** The revision up to which the stream has reported changes, once it has started. */
  position: number | undefined;
  readonly #listeners: ReadonlyMap<string, Listener>;

  constructor(scope: Scope, listeners: ReadonlyMap<string, Listener>) {
    this.scope = scope;
    this.#listeners = listeners;
  }

  /** The watch of one session costs the node nothing while other sessions change. */
  get target(): string {
    const { scope } = this;
    if (scope === ALL) return `/v1/changes?family=sessions&interval=${INTERVAL}ms`;
    return `/v1/sessions/${segment(scope)}?initial=false`;
  }

  resume(): Query {
    return { after: this.position };
  }

  recoverFromRestore(): boolean {
    return false;
  }

  startOver(): undefined {
    this.position = undefined;
  }

  read(frame: Frame): 'changed' | undefined {
    const { type } = frame;
    if (type === 'gap') this.#mark(positionIn(frame, 'to'), [], true);
    if (type === 'synced' || type === 'progress') this.#mark(positionIn(frame, 'revision'), []);
    if (type === 'change' && this.scope !== ALL) this.#mark(positionIn(frame, 'revision'), [this.scope]);
    if (type !== 'changed') return undefined;
    for (const { names, many } of frame['changes'] as Partial<ChangedNames>[]) {
      this.#mark(positionIn(frame, 'revision'), names ?? [], many);
    }
    return type;
  }

  #mark(revision: number, ids: readonly string[], isIncomplete = false): void {
    // A stream says nothing about the time before it started.
    if (isIncomplete || this.position === undefined) {
      for (const listener of this.#listeners.values()) listener.doubtedAt = revision;
    }
    for (const id of ids) {
      const listener = this.#listeners.get(id);
      if (listener) listener.changedAt = revision;
    }
    this.position = revision;
  }
}

export class LossChannel {
  readonly #core: Core;
  readonly #listeners = new Map<string, Listener>();
  #stream: { readonly reader: LossReader; readonly closer: AbortController } | undefined;
  #isRunning = false;

  constructor(core: Core) {
    this.#core = core;
  }

  add(session: WatchedSession): void {
    const doubtedAt = this.#stream?.reader.position ?? 0;
    this.#listeners.set(session.id, { session, since: now(), changedAt: 0, doubtedAt });
    if (this.#isRunning) return;
    this.#isRunning = true;
    // It rejects when the client is closed, which also ends the stream.
    this.#run().catch(() => undefined);
  }

  remove(session: WatchedSession): void {
    this.#listeners.delete(session.id);
  }

  /** Keeps a stream open that covers all sessions, until none is left. */
  async #run(): Promise<void> {
    do {
      await sleep(INTERVAL, [this.#core.closing], true);
      const youngest = now() - DELAY;
      const due = [...this.#listeners.values()].filter(({ since }) => since <= youngest);
      renewChanged(due);
      const scope = this.#stream?.reader.scope;
      // A client that once had several sessions is likely to have them again.
      const needsAll = due.length > 1 || (due.length > 0 && scope === ALL);
      const wanted = needsAll ? ALL : due[0]?.session.id;
      if (wanted !== scope) this.#open(wanted);
    } while (this.#listeners.size > 0);
    this.#isRunning = false;
  }

  #open(scope: Scope | undefined): void {
    this.#stream?.closer.abort();
    this.#stream = undefined;
    if (scope === undefined) return;
    this.#stream = { reader: new LossReader(scope, this.#listeners), closer: new AbortController() };
    const { signal } = this.#stream.closer;
    this.#follow(this.#stream.reader, signal).catch((error: unknown) => {
      if (isAborted([signal, this.#core.closing])) return;
      warn(`sessions cannot be watched, so only their renewals detect a loss: ${messageOf(error)}`);
    });
  }

  async #follow(reader: LossReader, signal: AbortSignal): Promise<never> {
    const core = this.#core;
    const signals = [core.closing, signal];
    for (;;) {
      try {
        for await (const update of follow(core, { target: reader.target, reader, background: true }, { signal })) {
          // Through a buffering proxy, each frame has its own request, so the node cannot keep the interval.
          if (update === 'changed') await sleep(INTERVAL / 2, signals, true);
        }
      } catch (error) {
        if (!isUnauthenticated(error) && core.transport.isFinal(error)) throw error;
      }
      reader.startOver();
      await sleep(RETRY_DELAY, signals, true);
    }
  }
}

function renewChanged(listeners: readonly Listener[]): void {
  let doubtful = 0;
  for (const listener of listeners) {
    const { session, changedAt, doubtedAt } = listener;
    const isDue = changedAt > session.revision || (doubtedAt > session.revision && ++doubtful <= MAX_DOUBTFUL);
    if (!isDue) continue;
    listener.changedAt = listener.doubtedAt = 0;
    session.renewNow();
  }
}
