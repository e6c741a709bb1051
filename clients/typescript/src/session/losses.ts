/**
 * Streams the changes to a client's own sessions. It only brings renewals forward. They decide what was lost, so a
 * stream that fails or lags costs time but no safety.
 */

import { isAborted } from '../abort.js';
import { now, sleep } from '../clock.js';
import type { Core } from '../core.js';
import { isUnauthenticated, messageOf } from '../errors.js';
import type { ChangedNames } from '../generated/types.js';
import { warn } from '../log.js';
import { follow, positionIn } from '../stream.js';
import type { Frame, FrameReader, StreamSource } from '../stream.js';
import type { Query } from '../transport/url.js';

/** How long a session is listened to before it causes any request, so that a short hold causes none. */
const DELAY = 500;
/** Paces the frames of the stream, and the renewals that it brings forward. */
const INTERVAL = 250;
const RETRY_DELAY = 1000;
/** The most sessions that the server accepts for one stream. */
const MAX_SESSIONS = 200;

export interface WatchedSession {
  readonly id: string;
  /** The revision up to which renewals have reported the session's losses. */
  readonly revision: number;
  renewNow(): void;
}

interface Listener {
  readonly session: WatchedSession;
  readonly since: number;
  /** The revision by which the session has changed or may have, or 0. */
  changedAt: number;
  /** Whether the current stream was opened for it. */
  isCovered: boolean;
}

/** Marks the sessions that one stream reports. */
class LossReader implements FrameReader<'changed'> {
  /** A steady flow of new sessions must not replace each stream before it has reported anything. */
  replaceAt = Infinity;
  /** The revision up to which the stream has reported changes, once it has started. */
  position: number | undefined;
  readonly #listeners: ReadonlyMap<string, Listener>;
  readonly #ids: readonly string[];

  constructor(ids: readonly string[], position: number | undefined, listeners: ReadonlyMap<string, Listener>) {
    this.position = position;
    this.#listeners = listeners;
    this.#ids = ids;
  }

  get source(): StreamSource<'changed'> {
    return {
      reader: this,
      background: true,
      target: `/v1/changes?family=sessions&interval=${INTERVAL}ms`,
      headers: { 'coracle-sessions': this.#ids.join(',') },
    };
  }

  resume(): Query {
    return { after: this.position };
  }

  startOver(): undefined {
    this.position = undefined;
  }

  read(frame: Frame): 'changed' | undefined {
    const { type } = frame;
    if (type === 'gap') this.#mark(positionIn(frame, 'to'), [], true);
    if (type === 'synced' || type === 'progress') this.#mark(positionIn(frame, 'revision'), []);
    if (type !== 'changed') return undefined;
    for (const { names } of frame['changes'] as Partial<ChangedNames>[]) {
      this.#mark(positionIn(frame, 'revision'), names ?? []);
    }
    return type;
  }

  #mark(revision: number, ids: readonly string[], isIncomplete = false): void {
    // A stream says nothing about the time before it started.
    if (isIncomplete || this.position === undefined) {
      for (const listener of this.#listeners.values()) listener.changedAt = revision;
    }
    for (const id of ids) {
      const listener = this.#listeners.get(id);
      if (listener) listener.changedAt = revision;
    }
    this.position = revision;
    this.replaceAt = Math.min(this.replaceAt, now() + DELAY);
  }
}

export class LossChannels {
  readonly #core: Core;
  readonly #channels: LossChannel[] = [];

  constructor(core: Core) {
    this.#core = core;
  }

  add(session: WatchedSession): void {
    let channel = this.#channels.find(({ hasRoom }) => hasRoom);
    if (!channel) this.#channels.push((channel = new LossChannel(this.#core)));
    channel.add(session);
  }

  remove(session: WatchedSession): void {
    for (const channel of this.#channels) channel.remove(session);
  }
}

/** The sessions that share one stream. */
class LossChannel {
  readonly #core: Core;
  readonly #listeners = new Map<string, Listener>();
  #stream: { readonly reader: LossReader; readonly closer: AbortController } | undefined;
  #isRunning = false;

  constructor(core: Core) {
    this.#core = core;
  }

  get hasRoom(): boolean {
    return this.#listeners.size < MAX_SESSIONS;
  }

  add(session: WatchedSession): void {
    this.#listeners.set(session.id, { session, since: now(), changedAt: 0, isCovered: false });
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
      const added = due.filter(({ isCovered }) => !isCovered).length;
      const mayReplace = now() >= (this.#stream?.reader.replaceAt ?? 0);
      if (added === due.length || (added > 0 && mayReplace)) this.#open(due);
      renewChanged(due);
    } while (this.#listeners.size > 0);
    this.#isRunning = false;
  }

  #open(listeners: readonly Listener[]): void {
    const position = this.#stream?.reader.position;
    this.#stream?.closer.abort();
    this.#stream = undefined;
    if (listeners.length === 0) return;

    for (const listener of listeners) {
      if (!listener.isCovered) listener.changedAt = Math.max(listener.changedAt, position ?? 0);
      listener.isCovered = true;
    }

    const ids = listeners.map(({ session }) => session.id);
    this.#stream = { reader: new LossReader(ids, position, this.#listeners), closer: new AbortController() };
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
        for await (const update of follow(core, reader.source, { signal })) {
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
  for (const listener of listeners) {
    if (listener.changedAt <= listener.session.revision) continue;
    listener.changedAt = 0;
    listener.session.renewNow();
  }
}
