/** Watches: the current state and then every change, once and in order, across disconnects. */

import { checkOptions, flag, integer, invalid } from './arguments.js';
import { CALL } from './core.js';
import type { Core } from './core.js';
import { ProblemError } from './errors.js';
import type * as api from './generated/types.js';
import { follow, positionIn } from './stream.js';
import type { Frame, FrameReader, Reconnecting, StreamOptions } from './stream.js';
import type { Query } from './transport/url.js';

export interface WatchOptions extends StreamOptions {
  /** Starts with the changes after this revision, instead of a snapshot. */
  after?: number | undefined;
  /** With `false`, starts with the changes from now on, instead of a snapshot. */
  initial?: boolean | undefined;
  /** With `error`, missing changes end the watch instead of causing a gap and a snapshot. */
  onGap?: 'snapshot' | 'error' | undefined;
}

export const WATCH = [...CALL, 'heartbeat', 'after', 'initial', 'onGap'] as const;

/** The history no longer has what came after `from`, up to and including `to`. In a new cluster, `to` is 0. */
export interface Gap {
  readonly type: 'gap';
  readonly from: number;
  readonly to: number;
}

export type Update<Item, Event = api.Event> =
  /** The whole state at `revision`. It replaces everything before it. One follows each gap. */
  | { readonly type: 'snapshot'; readonly revision: number; readonly items: Item[] }
  /** The watch has caught up, and later changes are live. */
  | { readonly type: 'synced'; readonly revision: number }
  /** All events of one revision. */
  | { readonly type: 'change'; readonly revision: number; readonly time: string; readonly events: Event[] }
  /** There are no other changes up to `revision`. */
  | { readonly type: 'progress'; readonly revision: number }
  | Gap
  | Reconnecting;

/** It connects on the first read. It ends only when the loop is left, or with an error such as an abort. */
export type Watch<Item, Event = api.Event> = AsyncGenerator<Update<Item, Event>, never>;

export class WatchReader<Item, Event> implements FrameReader<Update<Item, Event>> {
  #position: number | 'now' | 'snapshot';
  #onGap: 'error' | 'snapshot' | undefined;
  #parts: Item[][] = [];

  constructor({ after, initial, onGap }: WatchOptions) {
    if (![undefined, 'snapshot', 'error'].includes(onGap)) throw invalid('onGap', '"snapshot" or "error"', onGap);
    if (after === undefined) this.#position = flag(initial, 'initial') === false ? 'now' : 'snapshot';
    else this.#position = integer(after, 'after');
    this.#onGap = onGap === 'error' ? onGap : undefined;
  }

  resume(): Query {
    const position = this.#position;
    this.#parts = [];
    if (typeof position === 'number') return { after: position, on_gap: this.#onGap };
    return { initial: position === 'now' ? false : undefined, on_gap: this.#onGap };
  }

  recoverFromRestore(): boolean {
    if (this.#onGap) return false;
    this.#onGap = 'snapshot';
    return true;
  }

  startOver(): Gap | undefined {
    const from = this.#position;
    if (typeof from !== 'number') return undefined;
    if (this.#onGap === 'error') {
      const detail = `the client has switched to another cluster, which cannot continue after revision ${from}`;
      throw new ProblemError({ code: 'epoch_changed', status: 410, detail, retry: 'after_reread' });
    }
    this.#position = 'snapshot';
    return { type: 'gap', from, to: 0 };
  }

  read(frame: Frame): Update<Item, Event> | undefined {
    const { type } = frame;
    if (type === 'gap') {
      this.#position = 'snapshot';
      this.#parts = [];
      return { type, from: positionIn(frame, 'from'), to: positionIn(frame, 'to') };
    }

    if (type === 'snapshot') {
      this.#parts.push(frame['items'] as Item[]);
      // Half a snapshot has a revision too, but resuming after it would lose the rest.
      this.#position = frame['more'] ? 'snapshot' : positionIn(frame, 'revision');
      if (this.#position === 'snapshot') return undefined;
      return { type, revision: this.#position, items: this.#parts.splice(0).flat() };
    }

    if (type !== 'change' && type !== 'synced' && type !== 'progress') return undefined;
    if (this.#parts.length > 0) return undefined;
    const revision = positionIn(frame, 'revision');
    const seen = typeof this.#position === 'number' ? this.#position : -1;
    this.#position = Math.max(seen, revision);
    if (type !== 'change') return { type, revision: this.#position };
    if (revision <= seen) return undefined;
    return { type, revision, time: frame['time'] as string, events: frame['events'] as Event[] };
  }
}

export function watch<Item, Event = api.Event>(core: Core, target: string, options: WatchOptions): Watch<Item, Event> {
  checkOptions(options, WATCH);
  return follow(core, { target, reader: new WatchReader<Item, Event>(options) }, options);
}
