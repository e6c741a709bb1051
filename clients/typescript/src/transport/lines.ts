/** Reads the lines of one connection of a stream, and ends it if it is dead or a proxy buffers it. */

import { platform } from '#platform';
import { concat } from '../bytes.js';
import { MAX_DELAY } from '../clock.js';
import { messageOf } from '../errors.js';
import type { OpenStream } from './attempt.js';
import type { Route } from './endpoints.js';
import { PROBE_INTERVAL } from './liveness.js';

const NEWLINE = 10;
/** How long a responsive node may send nothing on a stream that has not caught up yet. */
const BUFFERED_PAUSE = 2500;

/** Calls `onBuffered` if only other requests get responses from the node for a while, until the result is called. */
export function suspectBuffering({ liveness }: Route, onBuffered: () => void): () => void {
  const { responses } = liveness;
  let isOver = false;
  const check = (): void => {
    if (!isOver && liveness.responses !== responses) onBuffered();
  };
  // After the event loop was blocked, timers fire before the data that has arrived meanwhile is read.
  const timer = setTimeout(() => void platform.nextTurn().then(check), BUFFERED_PAUSE);
  platform.unref(timer);
  return () => {
    isOver = true;
    clearTimeout(timer);
  };
}

export class Lines {
  /** Why the connection has ended. */
  reason: string | undefined;
  /** Whether a read has failed before any time limit. */
  hasBroken = false;
  /** Is called instead of waiting for a proxy that holds back the stream. Unset it once the stream has caught up. */
  onBuffered: (() => void) | undefined;
  readonly #stream: OpenStream;
  readonly #route: Route;
  readonly #silence: number;
  #rest: Uint8Array = new Uint8Array();

  /** The connection counts as dead if a read takes `silence` milliseconds. */
  constructor(stream: OpenStream, route: Route, silence: number) {
    this.#stream = stream;
    this.#route = route;
    this.#silence = silence;
  }

  /** Returns the next line that is not blank, of any length, or `undefined` at the end. An unfinished line is dropped. */
  async next(): Promise<Uint8Array | undefined> {
    for (let parts: Uint8Array[] = []; ;) {
      const rest = this.#rest;
      const end = rest.indexOf(NEWLINE);
      if (end < 0) {
        if (rest.length > 0) parts.push(rest);
        const chunk = await this.#read();
        if (!chunk) return undefined;
        this.#rest = chunk;
        continue;
      }
      const line = parts.length > 0 ? concat([...parts, rest.subarray(0, end)]) : rest.subarray(0, end);
      this.#rest = rest.subarray(end + 1);
      parts = [];
      if (line.some((byte) => byte > 32)) return line;
    }
  }

  /** The timers run only during a read, so that a slow consumer is not mistaken for a dead connection. */
  async #read(): Promise<Uint8Array | undefined> {
    const { onBuffered } = this;
    const { liveness, endpoint } = this.#route;
    const end = (reason: string): void => {
      this.reason ??= reason;
      this.#stream.cancel();
    };

    // A short heartbeat must not end every connection before a buffering proxy is found.
    const silence = onBuffered ? Math.max(this.#silence, BUFFERED_PAUSE + PROBE_INTERVAL) : this.#silence;
    const timer = setTimeout(end, Math.min(silence, MAX_DELAY), `no data or heartbeat arrived for ${silence} ms`);
    platform.unref(timer);
    const stopSuspecting = onBuffered && suspectBuffering(this.#route, onBuffered);
    const stopTracking = liveness.track(() => end(`${endpoint} is silent, and another node responds`));

    const next = await this.#stream.chunks.next().catch((error: unknown) => {
      this.hasBroken = this.reason === undefined;
      this.reason ??= messageOf(error);
    });

    clearTimeout(timer);
    stopSuspecting?.();
    stopTracking();
    if (!next || next.done) return undefined;
    liveness.noteFrame();
    return next.value;
  }
}
