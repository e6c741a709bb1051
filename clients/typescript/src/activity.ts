/** Activity across the cluster: its summary, the names that change, and past events. */

import { checkOptions, integer, list, text } from './arguments.js';
import { CALL, READ } from './core.js';
import type { Core, ReadOptions } from './core.js';
import { formatDuration } from './duration.js';
import type { Duration } from './duration.js';
import { ProtocolError } from './errors.js';
import type * as api from './generated/types.js';
import { follow, positionIn } from './stream.js';
import type { Frame, FrameReader, Reconnecting, StreamOptions } from './stream.js';
import { withQuery } from './transport/url.js';
import type { Query } from './transport/url.js';
import type { Gap } from './watch.js';

interface Selection {
  /** Resource types, such as `locks` and `kv`. Default: all. */
  families?: readonly string[] | undefined;
  prefix?: string | undefined;
  /** An exact name: the key for `kv`, or the ID for `sessions`. */
  name?: string | undefined;
}

export interface ChangesOptions extends Selection, StreamOptions {
  /** The shortest time between two `changed` updates. Default: 500 ms. */
  interval?: Duration | undefined;
  /** The revision to start after. Default: the current one. */
  after?: number | undefined;
}

export interface HistoryOptions extends Selection, ReadOptions {
  /** A message, instance, member or subscription. */
  item?: string | undefined;
  /** Operations, such as `acquired` and `broken`. Default: all. */
  ops?: readonly string[] | undefined;
  /** The user or token that made the change, such as `user:ann`. */
  principal?: string | undefined;
}

/** A past event. Only a counter's event has a `value`. Others have the `size` of theirs. */
export type HistoryEvent = Omit<api.HistoryEvent, 'value'> & { value?: number };

export type ChangesUpdate =
  /** These objects have changed, up to `revision`. */
  | { readonly type: 'changed'; readonly revision: number; readonly changes: api.ChangedNames[] }
  /** The stream has connected or is idle, and has reported all changes up to `revision`. */
  | { readonly type: 'synced' | 'progress'; readonly revision: number }
  /** Any object may have changed. */
  | Gap
  | Reconnecting;

/** A summary has no `samples` if they are those of the previous one. */
export type SummaryUpdate = { readonly type: 'summary'; readonly summary: api.Summary } | Reconnecting;

const SELECTION = ['families', 'prefix', 'name'] as const;

function commas(names: readonly string[] | undefined, what: string): string | undefined {
  const items = list(names ?? [], what).map((name) => text(name, what));
  return items.length > 0 ? items.join(',') : undefined;
}

function selection({ families, prefix, name }: Selection): Query {
  return { family: commas(families, 'families'), prefix, name };
}

/** It needs no recovery from a restore, because the server reports an earlier position as a gap. */
class ChangesReader implements FrameReader<ChangesUpdate> {
  #after: number | undefined;

  constructor(after: number | undefined) {
    this.#after = after === undefined ? undefined : integer(after, 'after');
  }

  resume(): Query {
    return { after: this.#after };
  }

  /** From position 0, the new cluster reports all its changes or a gap, so none is lost while the consumer reloads. */
  startOver(): Gap | undefined {
    const from = this.#after;
    if (from === undefined) return undefined;
    this.#after = 0;
    return { type: 'gap', from, to: 0 };
  }

  read(frame: Frame): ChangesUpdate | undefined {
    const { type, changes } = frame;
    if (type === 'gap') {
      this.#after = positionIn(frame, 'to');
      return { type, from: positionIn(frame, 'from'), to: this.#after };
    }
    if (type !== 'changed' && type !== 'synced' && type !== 'progress') return undefined;
    this.#after = positionIn(frame, 'revision');
    if (type !== 'changed') return { type, revision: this.#after };
    if (!Array.isArray(changes)) throw new ProtocolError('a changed frame has no changes');
    return { type, revision: this.#after, changes: changes as api.ChangedNames[] };
  }
}

/** Each summary is complete, so there is no position to resume from. */
const SUMMARY_READER: FrameReader<SummaryUpdate> = {
  resume: () => ({}),
  startOver: () => undefined,
  read: ({ type, summary }) => (type === 'summary' ? { type, summary: summary as api.Summary } : undefined),
};

export function watchSummary(core: Core, options: StreamOptions): AsyncGenerator<SummaryUpdate, never> {
  checkOptions(options, [...CALL, 'heartbeat']);
  return follow(core, { target: '/v1/summary', reader: SUMMARY_READER }, options);
}

export function changes(core: Core, options: ChangesOptions): AsyncGenerator<ChangesUpdate, never> {
  checkOptions(options, [...CALL, ...SELECTION, 'heartbeat', 'interval', 'after']);
  const interval = options.interval === undefined ? undefined : formatDuration(options.interval, 'interval');
  const target = withQuery('/v1/changes', { ...selection(options), interval });
  return follow(core, { target, reader: new ChangesReader(options.after) }, options);
}

export function history(core: Core, options: HistoryOptions): AsyncGenerator<HistoryEvent, void> {
  checkOptions(options, [...READ, ...SELECTION, 'item', 'ops', 'principal']);
  const { item, ops, principal } = options;
  const query = { ...selection(options), item, op: commas(ops, 'ops'), principal, limit: 1000 };
  return core.pages(withQuery('/v1/history', query), options);
}
