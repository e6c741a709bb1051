/** Follows one member's slots. A watch reports each join and leave, and then only that member is read. */

import { onAbort } from './abort.js';
import type { CallOptions, Core } from './core.js';
import { isProblem } from './errors.js';
import type * as api from './generated/types.js';
import type { Lease } from './session/lease.js';
import { revisionOf } from './transport/call.js';
import type { Reply } from './transport/call.js';
import { segment, withQuery } from './transport/url.js';
import type { Query } from './transport/url.js';
import { watch } from './watch.js';

export interface Assignment {
  /** The slots to work on. There are none while the member is cut off from the cluster. */
  readonly slots: readonly number[];
  /** The revision of the last join or leave that was seen. It works as a fencing token for a slot. */
  readonly view: number;
}

export interface SlotOwner {
  readonly group: string;
  readonly id: string;
  /** The session of the current period of membership. */
  readonly lease: Lease;
}

/** Yields the member's share of `slots` slots now, and after each join or leave. It fails when the session ends. */
export async function* followSlots(
  core: Core,
  { group, id, lease }: SlotOwner,
  slots: number,
  options: CallOptions,
): AsyncGenerator<Assignment, void> {
  const groupPath = `/v1/groups/${segment(group)}`;
  const memberPath = `${groupPath}/members/${segment(id, 'id')}`;
  const read = <T>(path: string, query: Query = {}): Promise<Reply<T>> =>
    core.send<T>({ method: 'GET', target: withQuery(path, { slots, ...query }) }, options, [lease.signal]);
  const shareOf = (members: api.GroupMember[] = []): readonly number[] =>
    members.find(({ session }) => session === lease.id)?.slots ?? [];
  let groupReadAt = 0;

  const readGroup = async (): Promise<Assignment> => {
    const reply = await read<api.Group>(groupPath);
    groupReadAt = revisionOf(reply) ?? reply.data.view;
    return { slots: shareOf(reply.data.members), view: reply.data.view };
  };

  // A member's response has no view. A fencing token must match the slots, so this gives up after a later change.
  const readMember = async (view: number): Promise<Assignment | undefined> => {
    try {
      const reply = await read<api.GroupMember>(memberPath);
      const isOfView =
        revisionOf(reply) === view || (await read(memberPath, { after: view, wait: '0ms' })).status === 304;
      return isOfView ? { slots: shareOf([reply.data]), view } : undefined;
    } catch (error) {
      if (isProblem(error, 'member_not_found')) return undefined;
      throw error;
    }
  };

  const closer = new AbortController();
  const stopListening = onAbort([options.signal, lease.signal], () => closer.abort());
  try {
    yield await readGroup();
    for await (const update of watch(core, groupPath, { ...options, signal: closer.signal, after: groupReadAt })) {
      if (update.type === 'snapshot') yield await readGroup();
      if (update.type !== 'change' || update.revision <= groupReadAt) continue;
      if (update.events.some(({ op }) => op !== 'updated')) {
        yield (await readMember(update.revision)) ?? (await readGroup());
      }
    }
  } finally {
    stopListening();
  }
}
