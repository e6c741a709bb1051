/** Receives from a queue or subscription, and hands out only deliveries that are known to be valid. */

import { isAborted, throwIfAborted } from '../abort.js';
import { callable, checkOptions, integer } from '../arguments.js';
import { waitEnd, waitStep } from '../claim/request.js';
import type { WaitOptions } from '../claim/request.js';
import { now, settlesWithin } from '../clock.js';
import { CALL, CLEANUP_GRACE } from '../core.js';
import type { CallOptions, Core } from '../core.js';
import { formatDuration, milliseconds, parseDuration } from '../duration.js';
import type { Duration } from '../duration.js';
import { CoracleError, ProtocolError, isProblem } from '../errors.js';
import type * as api from '../generated/types.js';
import { warn } from '../log.js';
import type { KeepAlive } from '../session/keep-alive.js';
import { EXPIRED, SESSION_GONE } from '../session/lease.js';
import type { Lease } from '../session/lease.js';
import { leaseOf, liveId } from '../session/session.js';
import type { Session } from '../session/session.js';
import { respondedAt } from '../transport/call.js';
import type { Call, Reply } from '../transport/call.js';
import { withQuery } from '../transport/url.js';
import { Acks } from './acks.js';
import { Delivery } from './delivery.js';
import type { Message } from './delivery.js';
import { DeliveryState } from './delivery-state.js';
import type { Origin } from './delivery-state.js';
import { missingItems } from './generation.js';
import { DeliveryRenewals, renewalCall } from './renewals.js';

export interface InboxOptions extends CallOptions {
  /**
   * How long a message stays hidden after this process stops renewing it. By default, one extra request reads
   * the setting of the queue or subscription.
   */
  visibility?: Duration | undefined;
  /** Names the receiver on its messages in flight. Only a queue accepts it. */
  owner?: string | undefined;
  /**
   * Deliveries also end with this session, and the call then rejects with a `SessionLostError`. A `single_active`
   * queue and an exclusive subscription need one.
   */
  session?: Session | undefined;
  /** Called when retention has removed messages that a subscription had not received. Default: `console.warn`. */
  onGap?: ((gap: api.Gap) => void) | undefined;
}

export interface ReceiveOptions extends InboxOptions, WaitOptions {
  /** The most messages to return, up to 100. Default: 1. */
  max?: number | undefined;
}

export interface InboxSettings {
  readonly visibility: number;
  /** Whether the server delays failed messages by itself. */
  readonly hasRetry: boolean;
}

/** One receive request. Sending it again returns the same messages. */
export interface Receive {
  readonly call: Call;
  readonly visibility: number;
  readonly own: OwnSession | undefined;
  /** Gets the results of the acknowledgements that the request carries. */
  readonly onAcks?: (results: readonly api.Settled[]) => void;
}

/** A session that a worker has opened. Closing it withdraws a receive, which therefore outlasts the worker's signal. */
export interface OwnSession {
  readonly lease: Lease;
  /** Ends the receive, after the session was closed. */
  readonly withdrawn: AbortSignal;
  /** Called if the server attaches deliveries to the session. */
  readonly onAttached: () => void;
}

/** What only the receives of a worker have. */
export interface WorkerTerms {
  readonly own?: OwnSession | undefined;
  /** Whether the receive keeps its position in the wait queue for the next one. */
  readonly keep?: boolean;
  /** Whether the deliveries are to outlast the session. */
  readonly detach?: boolean;
  /** The receipts to acknowledge, in a receive that does not wait. */
  readonly acks?: readonly string[];
}

interface Received<M> {
  items?: M[];
  gap?: api.Gap;
  session?: string;
  acks?: api.Settled[];
}

export const RECEIVE_STEP = 20_000;
const SETTINGS_LIFETIME = 60_000;
const INCOMPLETE = { reason: 'the batch is incomplete', delay: '5s' };

/** Requeues the deliveries that the application can no longer reach, such as the rest of a batch after an exception. */
const abandoned = new FinalizationRegistry<DeliveryState>((state) => void state.abandon());

function requeueIfDropped(delivery: Delivery): void {
  const { state } = delivery;
  // These stay own properties, so that a copy or the JSON of a delivery has them.
  for (const name of ['receipt', 'message'] as const) {
    const value = delivery[name];
    const get = (): unknown => {
      state.isReceiptKnown = true;
      return value;
    };
    Object.defineProperty(delivery, name, { get });
  }
  abandoned.register(delivery, state);
}

export class Inbox<M extends Message> {
  readonly core: Core;
  readonly path: string;
  readonly origin: Origin;
  /** Requeues messages without counting a failure. */
  readonly requeues: Acks;
  #renewals: DeliveryRenewals[] = [];
  #settings: (InboxSettings & { readonly readAt: number }) | undefined;

  constructor(core: Core, path: string, origin: Origin) {
    this.core = core;
    this.path = path;
    this.origin = origin;
    // Nearly every requeue is part of a shutdown: of the client, or of any of the workers that share this inbox.
    this.requeues = new Acks(`${path}/nack?count=false&delay=0s`, (call) => core.cleanUp(call), AbortSignal.abort());
  }

  /** Returns the settings of the queue or subscription, or the defaults if it has none that may be read. */
  async settings(options: CallOptions, background = false): Promise<InboxSettings> {
    if (this.#settings && this.hasCurrentSettings) return this.#settings;
    type Source = Partial<api.QueueConfig> & { config?: api.QueueConfig };
    const source = await this.core
      .fetch<Source>({ method: 'GET', target: this.path, background }, options)
      .catch((error: unknown): Source => {
        if (isProblem(error, 'queue_not_found', 'permission_denied')) return {};
        throw error;
      });
    const { visibility, retry } = source.config ?? source;
    this.#settings = { visibility: parseDuration(visibility) ?? 30_000, hasRetry: Boolean(retry), readAt: now() };
    return this.#settings;
  }

  get hasCurrentSettings(): boolean {
    return now() - (this.#settings?.readAt ?? -Infinity) < SETTINGS_LIFETIME;
  }

  forgetSettings(): void {
    this.#settings = undefined;
  }

  async receive(options: ReceiveOptions): Promise<Delivery<M>[]> {
    checkOptions(options, [...CALL, 'wait', 'max', 'visibility', 'owner', 'session', 'onGap']);
    if (options.onGap !== undefined) callable(options.onGap, 'onGap');
    const end = waitEnd(options);
    for (;;) {
      const receive = await this.prepare(waitStep(end, RECEIVE_STEP), options);
      const deliveries = await this.send(receive, options).catch(this.core.rethrow);
      for (const delivery of deliveries) requeueIfDropped(delivery);
      if (deliveries.length > 0 || now() >= end) return deliveries;
    }
  }

  async visibility(options: InboxOptions): Promise<number> {
    return milliseconds(options.visibility ?? (await this.settings(options)).visibility, 'visibility');
  }

  async prepare(wait: number, options: ReceiveOptions, terms: WorkerTerms = {}): Promise<Receive> {
    const { own, keep, detach, acks } = terms;
    const max = integer(options.max ?? 1, 'max', 1);
    const visibility = await this.visibility(options);
    const query = {
      max,
      visibility: formatDuration(visibility, 'visibility'),
      owner: options.owner,
      session: own?.lease.id ?? liveId(options.session),
      keep: keep || undefined,
      detach: detach || undefined,
      acks,
    };
    // An acknowledgement is urgent, and on its own it is exempt from limits that can keep rejecting a receive.
    const urgency = acks && { background: true, hasFallback: true };
    const call: Call = { method: 'POST', target: withQuery(`${this.path}/receive`, query), wait, ...urgency };
    return { call: this.core.prepare(call, options), visibility, own };
  }

  send(receive: Receive, options: InboxOptions): Promise<Delivery<M>[]> {
    const received = this.#send(receive, options);
    return this.core.track(received.then((deliveries) => this.#failIncomplete(deliveries)));
  }

  /** Keeps a batch that lacks items from the application, which would acknowledge it. */
  async #failIncomplete(deliveries: Delivery<M>[]): Promise<Delivery<M>[]> {
    const failed = new Set<Delivery<M>>();
    for (const delivery of deliveries) {
      const batch = delivery.message as Partial<api.QueueMessage>;
      const error = batch.role === 'batch' && missingItems(batch.items?.length ?? 0, batch);
      if (!error) continue;

      failed.add(delivery);
      warn(`a batch of ${this.path} is incomplete, and fails: ${error.message}`);
      // If the nack fails too, the delivery times out.
      await delivery.nack(INCOMPLETE).catch(() => undefined);
    }
    return deliveries.filter((delivery) => !failed.has(delivery));
  }

  async #send({ call, visibility, own, onAcks }: Receive, options: InboxOptions): Promise<Delivery<M>[]> {
    const { core } = this;
    const lease = own?.lease ?? (options.session && leaseOf(options.session));
    // The response may have deliveries that outlast a worker's own session, so its loss does not abort the request.
    const signals = own ? [core.transport.closed, own.withdrawn] : [core.closing, options.signal, lease?.signal];
    const keepAlive = await core.keepAlive(options.signal);
    const timeout = core.timeoutOf(options);
    let reply: Reply<Received<M> | undefined> | undefined;
    try {
      reply = await core.transport.send<Received<M> | undefined>(call, signals, timeout);
      const { items = [], gap, session, acks } = reply.data ?? {};
      if (Array.isArray(acks)) onAcks?.(acks);
      if (!Array.isArray(items)) throw new ProtocolError('the response to a receive has no items', 'unknown');
      if (gap) (options.onGap ?? this.#warnOfGap)(gap);
      const deadlines = await this.#deadlines(reply, items, visibility, options);
      if (session !== undefined) own?.onAttached();
      const attached = own && session === undefined ? undefined : lease;
      throwIfAborted(signals);
      attached?.check();

      const deliveries = this.#open(items, deadlines, keepAlive, visibility, attached);
      if (deliveries.length < items.length) this.#warnOfLate(items.length - deliveries.length);
      return deliveries;
    } catch (error) {
      if (reply || (error instanceof CoracleError && error.effect === 'unknown')) call.mayHaveApplied = true;
      // Another session was the exclusive consumer for the whole wait.
      if (isProblem(error, 'subscription_busy')) return [];
      const isGone = isProblem(error, ...SESSION_GONE);
      if (isGone) lease?.end(EXPIRED);
      const mayHaveReceived = error instanceof CoracleError && error.effect === 'unknown';
      if (reply || (mayHaveReceived && isAborted(signals))) {
        const isUndone = await settlesWithin(core.track(this.#undo(call, reply?.data)), CLEANUP_GRACE);
        if (!isUndone) this.#warnOfSlowUndo();
      }
      if ((!own || isGone) && !isAborted([core.closing, options.signal])) lease?.check();
      throw error;
    }
  }

  /** Returns until when each receipt is valid. Stale ones are left out. */
  async #deadlines(reply: Reply, items: M[], visibility: number, options: CallOptions): Promise<Map<string, number>> {
    const since = Math.min(respondedAt(reply), now());
    const deadlines = new Map<string, number>();
    const doubtful = [];

    for (const { receipt, valid_for } of items) {
      if (receipt === undefined) throw new ProtocolError('a delivery has no receipt', 'unknown');
      const until = since + (parseDuration(valid_for) ?? visibility);
      if (until - now() > visibility / 3) deadlines.set(receipt, until);
      else doubtful.push(receipt);
    }

    if (doubtful.length === 0) return deadlines;
    try {
      const renewed = await this.core.send<api.SettledMany>(renewalCall(this.path, visibility, doubtful), options);
      for (const { receipt, ok, valid_for } of renewed.data.items) {
        if (ok) deadlines.set(receipt, renewed.sent + (parseDuration(valid_for) ?? visibility));
      }
    } catch (error) {
      if (!isProblem(error, 'receipt_stale')) throw error;
    }
    return deadlines;
  }

  /** Starts to renew the deliveries that are still valid, until the earliest of their deadlines. */
  #open(
    items: readonly M[],
    deadlines: Map<string, number>,
    keepAlive: KeepAlive,
    visibility: number,
    lease: Lease | undefined,
  ): Delivery<M>[] {
    const start = now();
    const deliveries = [];
    let earliest = Infinity;
    for (const item of items) {
      const { receipt = '' } = item;
      const until = deadlines.get(receipt) ?? -Infinity;
      if (until <= start) continue;
      earliest = Math.min(earliest, until);
      deliveries.push(new Delivery(new DeliveryState(this, receipt, lease), item));
    }
    if (deliveries.length === 0) return deliveries;

    const states = deliveries.map(({ state }) => state);
    this.#renewals = this.#renewals.filter((renewals) => renewals.size > 0);
    let renewals = this.#renewals.find((candidate) => candidate.accepts(visibility, states.length));
    if (!renewals) this.#renewals.push((renewals = new DeliveryRenewals(keepAlive, this.path, visibility)));
    renewals.add(states, earliest);
    return deliveries;
  }

  /** Requeues what a receive took. If its response was in transit, a replay with the same key reveals it. */
  async #undo(call: Call, known: Received<M> | undefined): Promise<void> {
    const received = known ?? (await this.core.cleanUp<Received<M> | undefined>({ ...call, wait: 0 })).data;
    const receipt = (received?.items ?? []).flatMap((item) => item.receipt ?? []);
    if (receipt.length === 0) return;
    const target = withQuery(`${this.path}/nack`, { receipt, count: false, delay: '0s' });
    await this.core.cleanUp({ method: 'POST', target });
  }

  #warnOfSlowUndo(): void {
    warn(
      `a cancelled receive from ${this.path} is not undone yet; ` +
        'if the process ends first, any messages that it took stay in flight until they time out',
    );
  }

  #warnOfLate(count: number): void {
    warn(
      `${count} messages of ${this.path} arrived after their delivery had ended, and are skipped; ` +
        'raise the visibility timeout above the time that a response takes, or they become dead letters',
    );
  }

  readonly #warnOfGap = ({ from, to }: api.Gap): void => {
    warn(`${this.path} missed the messages after ${from} up to ${to}, which retention has removed`);
  };
}
