/** Keeps a member in a group, and follows its share of the slots. */

import { abortable, isAborted, onAbort, throwIfAborted } from './abort.js';
import { checkOptions, integer } from './arguments.js';
import { valueBody } from './body.js';
import { ClaimRequest } from './claim/request.js';
import { inForeground, settlesWithin, sleep } from './clock.js';
import { CALL, CLEANUP_GRACE } from './core.js';
import type { CallOptions, Core } from './core.js';
import type { Duration } from './duration.js';
import {
  ClaimLostError,
  InvalidError,
  UnreachableError,
  isProblem,
  isUnauthenticated,
  messageOf,
  rejectionLoss,
} from './errors.js';
import type { Loss } from './errors.js';
import type * as api from './generated/types.js';
import { warn } from './log.js';
import { CLIENT_CLOSED } from './session/lease.js';
import { isSameName } from './session/names.js';
import { reasonOf } from './session/session.js';
import { followSlots } from './slots.js';
import type { Assignment } from './slots.js';
import { Backoff } from './transport/backoff.js';
import type { Call } from './transport/call.js';
import { segment, withQuery } from './transport/url.js';
import type { ValueInput } from './value.js';

export interface MemberData {
  /** What the member publishes, such as its address. Default: an empty string. */
  value?: ValueInput | undefined;
  /** 0 to 100. */
  progress?: number | undefined;
}

export interface JoinOptions extends MemberData, CallOptions {
  /** How long the member stays after this process stops renewing it. Default: 15 s. */
  ttl?: Duration | undefined;
}

const REMOVED: Loss = { reason: 'revoked', detail: 'the member was removed or replaced' };
const LEFT: Loss = { reason: 'released', detail: 'the member has left' };

export class Membership implements AsyncDisposable {
  readonly id: string;
  readonly #core: Core;
  readonly #group: string;
  readonly #path: string;
  readonly #ttl: Duration | undefined;
  readonly #ender = new AbortController();
  #data: MemberData;
  /** The current period of membership. Its claim name keeps a late update from undoing a removal. */
  #request: ClaimRequest | undefined;
  #stopListening: (() => void) | undefined;
  #rejoined: Promise<void> | undefined;
  #left: Promise<void> | undefined;

  /** @internal */
  static async start(core: Core, group: string, id: string, options: JoinOptions): Promise<Membership> {
    checkOptions(options, [...CALL, 'value', 'progress', 'ttl']);
    const membership = new Membership(core, group, id, options);
    await membership.#join(options);
    membership.#stopListening = onAbort([core.closing], () => void membership.#end(CLIENT_CLOSED));
    return membership;
  }

  private constructor(core: Core, group: string, id: string, { value = '', progress, ttl }: JoinOptions) {
    this.id = id;
    this.#core = core;
    this.#group = group;
    this.#path = `/v1/groups/${segment(group)}/members/${segment(id, 'id')}`;
    this.#ttl = ttl;
    this.#data = { value, progress };
  }

  /** Whether the member is certain to be in the group. It is false while it rejoins. */
  get isJoined(): boolean {
    return (this.#request?.lease.remaining() ?? 0) > 0;
  }

  /** Aborts with a `ClaimLostError` when the member leaves, or is removed, replaced or refused for good. */
  get signal(): AbortSignal {
    return this.#ender.signal;
  }

  /** Waits until the membership has ended, and returns the reason. */
  ended(options: Pick<CallOptions, 'signal'> = {}): Promise<ClaimLostError> {
    return reasonOf(this.signal, options);
  }

  /** Publishes a new value or progress. While the member rejoins, this waits for it. */
  async update(changes: MemberData, options: CallOptions = {}): Promise<void> {
    checkOptions(changes, ['value', 'progress']);
    checkOptions(options, CALL);
    const { value = this.#data.value, progress = this.#data.progress } = changes;
    const call = this.#joinCall({ value, progress });
    const timeout = this.#core.timeoutOf(options);
    const request = await this.#current(options.signal, timeout).catch(this.#core.rethrow);
    try {
      await request.send(call, options);
      this.#data = { value, progress };
    } catch (error) {
      if (isProblem(error, 'claim_ended')) void this.#end(REMOVED);
      this.signal.throwIfAborted();
      throw error;
    }
  }

  /**
   * Yields this member's share of `slots` slots now, and after each join or leave. All members must use the same
   * number. It ends when this member leaves, and throws a `ClaimLostError` if the member is removed.
   */
  async *assignments(slots: number, options: CallOptions = {}): AsyncGenerator<Assignment, void> {
    checkOptions(options, CALL);
    integer(slots, 'slots', 1);

    const backoff = new Backoff();
    let last: Assignment | undefined;
    const isNew = (next: Assignment): boolean => next.view !== last?.view || next.slots.length !== last.slots.length;

    while (!this.signal.aborted) {
      try {
        if (this.isJoined || last?.slots.length === 0) {
          const { lease } = await this.#current(options.signal, Infinity);
          for await (const next of followSlots(
            this.#core,
            { group: this.#group, id: this.id, lease },
            slots,
            options,
          )) {
            if (lease.remaining() === 0) break;
            if (!isNew(next)) continue;
            backoff.reset();
            yield (last = next);
          }
        }
      } catch (error) {
        throwIfAborted([this.#core.closing, options.signal]);
        const { transport } = this.#core;
        const isRejected = isUnauthenticated(error)
          ? transport.isFinal(error)
          : rejectionLoss(error, transport.rejections);
        if (error instanceof InvalidError || isRejected) throw error;
        if (this.isJoined)
          await sleep(Math.min(backoff.next(), this.#request?.lease.remaining() ?? 0), [options.signal]);
      }

      const none = { slots: [], view: last?.view ?? 0 };
      if (!this.isJoined && isNew(none)) yield (last = none);
    }

    if ((this.signal.reason as ClaimLostError).reason !== 'released') throw this.signal.reason;
  }

  /** Leaves the group. A `signal` ends only the wait. */
  async leave(options: Pick<CallOptions, 'signal'> = {}): Promise<void> {
    checkOptions(options, ['signal']);
    await inForeground(abortable(this.#end(LEFT), [options.signal], 'unknown'));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.leave();
  }

  async #current(signal: AbortSignal | undefined, timeout: number): Promise<ClaimRequest> {
    while (!this.signal.aborted) {
      if (this.isJoined && this.#request) return this.#request;
      const rejoined = abortable(this.#rejoined ?? Promise.resolve(), [this.#core.closing, signal]);
      if (!(await settlesWithin(rejoined, timeout))) {
        throw new UnreachableError(`the member ${this.id} has not rejoined groups/${this.#group} in time`);
      }
      await rejoined;
    }
    throw this.signal.reason;
  }

  #joinCall({ value = '', progress }: MemberData): Call {
    return { method: 'PUT', target: withQuery(this.#path, { progress }), ...valueBody(value) };
  }

  async #join(options: CallOptions): Promise<void> {
    const call = this.#joinCall(this.#data);
    const request = await ClaimRequest.open(this.#core, [], { ...options, ttl: this.#ttl });
    const { lease } = request;

    // A removal before the join is that of an attempt which the node undid, because its response was not delivered.
    let removedAt = 0;
    let joinedAt: number;
    lease.observers.add(() => {
      const isThisMember = ({ family, name, item }: api.Lost): boolean =>
        family === 'groups' && isSameName(this.#group, name) && isSameName(this.id, item);
      const removals = lease.holdings?.lost.filter(isThisMember) ?? [];
      removedAt = Math.max(removedAt, ...removals.map(({ revision }) => revision));
      if (this.#request !== request || this.#core.closing.aborted) return;
      if (removedAt > joinedAt) void this.#end(REMOVED);
      else if (lease.loss && !this.signal.aborted) this.#rejoined = this.#rejoin();
    });

    try {
      joinedAt = (await request.send<api.Joined>(call, options)).data.revision;
      throwIfAborted([this.#core.closing, this.signal]);
      lease.check();
    } catch (error) {
      // Closing the session removes the member, if it was added.
      await settlesWithin(lease.close(), CLEANUP_GRACE);
      throw error;
    }

    this.#request = request;
    lease.watchForLoss();
    if (removedAt > joinedAt) void this.#end(REMOVED);
  }

  async #rejoin(): Promise<void> {
    this.#request = undefined;
    let hasWarned = false;
    for (const backoff = new Backoff(); !this.signal.aborted;) {
      try {
        await this.#join({ signal: this.signal });
        return;
      } catch (error) {
        const loss = rejectionLoss(error, this.#core.transport.rejections);
        if (loss) void this.#end(loss);
        if (!hasWarned && !isAborted([this.signal])) warn(`${this.#claim} has not rejoined yet: ${messageOf(error)}`);
        hasWarned = true;
        await sleep(backoff.next(), [this.signal], true).catch(() => undefined);
      }
    }
  }

  get #claim(): string {
    return `groups/${this.#group}/${this.id}`;
  }

  #end(loss: Loss): Promise<void> {
    const isRequested = loss === LEFT || loss === CLIENT_CLOSED;
    if (!isRequested && !this.signal.aborted) warn(`${this.#claim} is no longer a member: ${loss.detail}`);
    this.#stopListening?.();
    this.#ender.abort(new ClaimLostError(this.#claim, loss));
    const lease = this.#request?.lease;
    this.#request = undefined;
    return (this.#left ??= lease?.close() ?? Promise.resolve());
  }
}
