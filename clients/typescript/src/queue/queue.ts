/** Work queues and barrier queues. */

import { checkOptions, flag, integer, invalid, isRecord, list, text } from '../arguments.js';
import { fitsSingleRequest, jsonBody, messageBody, valueBody } from '../body.js';
import { waitEnd, waitStep } from '../claim/request.js';
import type { WaitOptions } from '../claim/request.js';
import { now } from '../clock.js';
import { CALL, READ, WRITE } from '../core.js';
import type { Core, ReadOptions, WriteOptions } from '../core.js';
import { formatDuration } from '../duration.js';
import type { Duration } from '../duration.js';
import { InvalidError, ProtocolError } from '../errors.js';
import type * as api from '../generated/types.js';
import { liveId } from '../session/session.js';
import type { Session } from '../session/session.js';
import { configure } from '../settings.js';
import type { ConfigureOptions } from '../settings.js';
import type { Call } from '../transport/call.js';
import { segment, withQuery } from '../transport/url.js';
import type { Query } from '../transport/url.js';
import { toValue } from '../value.js';
import type { Value, ValueInput } from '../value.js';
import { watch } from '../watch.js';
import type { Watch, WatchOptions } from '../watch.js';
import type { Delivery } from './delivery.js';
import { missingItems } from './generation.js';
import { Inbox } from './inbox.js';
import type { ReceiveOptions } from './inbox.js';
import { work } from './worker.js';
import type { Handler, WorkOptions } from './worker.js';

export interface MessageOptions {
  headers?: Readonly<Record<string, string>> | undefined;
  /** Messages of one group are delivered in order, by default one at a time. */
  group?: string | undefined;
  /** Higher priorities are delivered first, in a queue of kind `priority`. */
  priority?: number | undefined;
  /** The message is not delivered before this time has passed. */
  delay?: Duration | undefined;
  /** The message expires after this time. */
  ttl?: Duration | undefined;
  /** A second message with this ID is dropped, for as long as the queue's `dedup` setting specifies. */
  dedupId?: string | undefined;
  /** The item's ID in a barrier queue. It counts once per generation. */
  id?: string | undefined;
}

export interface SendAllOptions extends WriteOptions {
  /**
   * The generation of a barrier queue that the item belongs to, from 1. With an `id`, it makes resending safe at any
   * time: the item counts as a duplicate or fails with `generation_mismatch`, and never enters another generation.
   */
  generation?: number | undefined;
  /** Replaces the messages with the same `dedupId` that wait, also for a retry, instead of counting as a duplicate. */
  replace?: boolean | undefined;
}

export interface SendOptions extends MessageOptions, SendAllOptions {
  /** In a barrier queue, withdraws the item if this session ends before the release. */
  session?: Session | undefined;
}

/** Options for a barrier queue that has a `guard`. */
export interface GuardOptions extends WriteOptions {
  /** The fencing token of the guarding lock or election. */
  token?: number | undefined;
}

export interface MessageFilter extends ReadOptions {
  state?: api.QueueMessageState | 'dead' | undefined;
  generation?: number | undefined;
  /** A message's ID, or the ID that a dead letter had in its original queue. */
  id?: string | undefined;
  group?: string | undefined;
  /** The ID with which the messages were sent. */
  dedupId?: string | undefined;
  /** Text in the value, IDs, group, headers or failure reason, ignoring case. */
  contains?: string | undefined;
  /** Cuts each value to this many bytes, and marks such a message as `truncated`. */
  preview?: number | undefined;
}

/** A message that a subscription has forwarded has its `message.topic` and `message.seq`. */
export type Job = Delivery<api.QueueMessage>;

export const MESSAGE = ['headers', 'group', 'priority', 'delay', 'ttl', 'dedupId', 'id'] as const;

export function checkHeaders(headers: MessageOptions['headers']): MessageOptions['headers'] {
  if (headers !== undefined && !isRecord(headers)) throw invalid('headers', 'an object of strings', headers);
  for (const [name, value] of Object.entries(headers ?? {})) text(value, `the header ${text(name, 'a header')}`);
  // A request that repeats an idempotency key must be identical.
  return headers && Object.fromEntries(Object.entries(headers).sort(([a], [b]) => (a < b ? -1 : 1)));
}

/** Returns a message as the fields of a batch item or a transaction's operation. */
export function messageFields(value: ValueInput, options: MessageOptions): { value: Value } {
  const fields = { value: toValue(value), headers: checkHeaders(options.headers), ...messageQuery(options) };
  return fields;
}

function messageQuery({ group, priority, delay, ttl, dedupId, id }: MessageOptions): Query {
  return {
    group,
    priority,
    delay: delay === undefined ? undefined : formatDuration(delay, 'delay'),
    ttl: ttl === undefined ? undefined : formatDuration(ttl, 'ttl'),
    dedup_id: dedupId,
    id,
  };
}

/** Returns the parameters that apply to all messages of a request. */
function sendQuery({ session, generation, replace }: SendOptions): Query {
  return {
    session: liveId(session),
    generation: generation === undefined ? undefined : integer(generation, 'generation', 1),
    replace: flag(replace, 'replace') || undefined,
  };
}

export class Queue {
  readonly name: string;
  readonly #core: Core;
  readonly #path: string;
  readonly #inbox: Inbox<api.QueueMessage>;

  /** @internal */
  constructor(core: Core, name: string) {
    this.name = name;
    this.#core = core;
    this.#path = `/v1/queues/${segment(name)}`;
    this.#inbox = new Inbox(core, this.#path, { queue: name });
  }

  async send(value: ValueInput, options: SendOptions = {}): Promise<api.QueueSent> {
    checkOptions(options, [...WRITE, ...MESSAGE, 'session', 'generation', 'replace']);
    const target = withQuery(`${this.#path}/messages`, sendQuery(options));
    const fields = messageFields(value, options);
    const { headers, ttl, id, idempotencyKey } = options;

    // In a barrier queue, a batch opens no session for `ttl`, and omits that of a known `id`. A program's own key may be
    // repeated by another release of this library, which must then send the same request.
    const dependsOnForm = (ttl ?? id ?? idempotencyKey) !== undefined;
    if (headers === undefined || (!dependsOnForm && fitsSingleRequest(fields.value, headers))) {
      const single = { target: withQuery(target, messageQuery(options)), ...messageBody(fields.value, headers) };
      return this.#core.combiner.send(this.#path, { method: 'POST', ...single }, options);
    }

    const batch = { target: withQuery(target, { batch: true }), ...jsonBody({ items: [fields] }) };
    const { items, revision } = await this.#core.fetch<Partial<api.QueueSentMany>>(
      { method: 'POST', ...batch },
      options,
    );
    if (items?.[0] && revision !== undefined) return { ...items[0], revision };
    throw new ProtocolError('the response does not have a result for the message', 'unknown');
  }

  /** Sends several messages atomically and in order. */
  async sendAll(
    messages: readonly (MessageOptions & { value: ValueInput })[],
    options: SendAllOptions = {},
  ): Promise<api.QueueSentMany> {
    checkOptions(options, [...WRITE, 'generation', 'replace']);
    const items = list(messages, 'the messages').map((message) => {
      checkOptions(message, [...MESSAGE, 'value']);
      return messageFields(message.value, message);
    });
    const target = withQuery(`${this.#path}/messages`, { ...sendQuery(options), batch: true });
    return this.#core.fetch({ method: 'POST', target, ...jsonBody({ items }) }, options);
  }

  /**
   * Deletes the messages with this `dedupId` that wait, also for a retry, and frees the ID. The result's `remaining`
   * counts those that may still run, such as one in flight.
   */
  async cancel(dedupId: string, options: WriteOptions = {}): Promise<api.Deleted> {
    const target = withQuery(`${this.#path}/messages`, { dedup_id: text(dedupId, 'dedupId') });
    return this.#core.write({ method: 'DELETE', target }, options);
  }

  /**
   * Adds an item to a barrier queue with `self` delivery, and waits for its turn. The result then has an `ordinal`
   * and a `receipt` for {@link ack}. If `wait` times out, it has neither, and the item stays in the queue.
   */
  async sendAndWait(
    value: ValueInput,
    options: WaitOptions & Pick<SendOptions, 'id' | 'session' | 'generation'>,
  ): Promise<api.QueueSent> {
    checkOptions(options, [...CALL, 'wait', 'id', 'session', 'generation']);
    if (options.wait === undefined) throw new InvalidError('sendAndWait needs the option wait');
    const end = waitEnd(options);
    const target = withQuery(`${this.#path}/messages`, { id: options.id, ...sendQuery(options) });
    const signals = [this.#core.closing, options.signal];
    let call = this.#core.prepare({ method: 'POST', target, ...valueBody(value) }, options);
    for (;;) {
      // Each step keeps the first one's key, so it waits for the same item, even if that is released in between.
      call = { ...call, wait: Math.max(waitStep(end), 1) };
      const reply = await this.#core.transport.send<api.QueueSent>(call, signals, this.#core.timeoutOf(options));
      if (reply.status !== 202 || now() >= end) return reply.data;
    }
  }

  /** Acknowledges the receipt from {@link sendAndWait}. A {@link Job} has its own `ack`. */
  ack(receipt: string, options: WriteOptions = {}): Promise<api.SettledMany> {
    return this.#post('ack', options, [], () => ({ receipt: text(receipt, 'receipt') }));
  }

  /**
   * Runs `handler` for each message until `signal` aborts. A delivery is renewed while its handler runs. The call
   * rejects only if the client is closed, if its `session` ends, or with an error that retrying cannot fix, such as a
   * missing permission.
   */
  work(handler: Handler<api.QueueMessage>, options: WorkOptions<api.QueueMessage> = {}): Promise<void> {
    return work(this.#inbox, handler, options);
  }

  /** Returns up to `max` messages, or none if `wait` times out. Each must be settled with `ack` or `nack`. */
  receive(options: ReceiveOptions = {}): Promise<Job[]> {
    return this.#inbox.receive(options);
  }

  /** Returns all items of a barrier queue's `batch` job, which are also in its `message.items`. */
  async batchItems(job: Job, options: ReadOptions = {}): Promise<api.QueueMessage[]> {
    checkOptions(options, READ);
    const { items } = job.message;
    if (!items) throw new InvalidError('the job is not a batch of a barrier queue');
    return Promise.resolve(items);
  }

  /**
   * Returns the newest generation of a barrier queue with `broadcast` delivery, if it is later than `after`.
   * It returns `undefined` if `wait` times out. A broadcast needs no acknowledgement.
   */
  async receiveBroadcast(
    options: WaitOptions & { after?: number | undefined } = {},
  ): Promise<{ generation: number; items: api.QueueMessage[] } | undefined> {
    checkOptions(options, [...CALL, 'wait', 'after']);
    const end = waitEnd(options);
    // With `after`, any other kind of queue rejects the request instead of delivering a message.
    const target = withQuery(`${this.#path}/receive`, { after: options.after ?? 0 });
    do {
      const call: Call = { method: 'POST', target, kind: 'read', wait: waitStep(end) };
      const { generation, items } = await this.#core.fetch<api.QueueReceived>(call, options);
      if (generation === undefined) continue;
      const error = missingItems(items.length, { generation, size: items[0]?.size ?? 0 });
      if (error) throw error;
      return { generation, items };
    } while (now() < end);
    return undefined;
  }

  /** Lists messages without receiving them. The state `dead` lists the dead letters. */
  messages(options: MessageFilter = {}): AsyncGenerator<api.QueueMessage, void> {
    checkOptions(options, [...READ, 'state', 'generation', 'id', 'group', 'dedupId', 'contains', 'preview']);
    const { state, generation, id, group, dedupId, contains, preview } = options;
    const query = { state, generation, id, group, dedup_id: dedupId, contains, preview };
    return this.#core.pages(withQuery(`${this.#path}/messages`, query), options);
  }

  /** Returns one message without receiving it. */
  async message(id: string, options: ReadOptions = {}): Promise<api.QueueMessage> {
    return this.#core.read(`${this.#path}/messages/${segment(id, 'id')}`, options);
  }

  /** Deletes one message. */
  async deleteMessage(id: string, options: WriteOptions = {}): Promise<api.Deleted> {
    return this.#core.write({ method: 'DELETE', target: `${this.#path}/messages/${segment(id, 'id')}` }, options);
  }

  /**
   * Changes the given settings, and keeps the others unless `reset` names them. To copy a queue, pass its `config` and
   * `reset: 'all'`.
   */
  async configure(
    settings: api.QueueConfigRequest | api.QueueConfig,
    options: ConfigureOptions<api.QueueConfigRequest> = {},
  ): Promise<api.Queue> {
    const queue: api.Queue = await configure(this.#core, this.#path, settings, options);
    this.#inbox.forgetSettings();
    return queue;
  }

  /** Changes the given settings of flow control, and keeps all other settings. */
  async setFlow(flow: api.QueueFlow, options: WriteOptions = {}): Promise<api.Queue> {
    return this.#core.write({ method: 'POST', target: `${this.#path}/flow`, ...jsonBody(flow) }, options);
  }

  /** Moves dead letters back to their original queues, or to the queue `to`. */
  redrive(options: WriteOptions & { to?: string; limit?: number; rate?: number } = {}): Promise<api.QueueCount> {
    return this.#post('redrive', options, ['to', 'limit', 'rate'], ({ to, limit, rate }) => ({ to, limit, rate }));
  }

  /** Moves 1 to 50 dead letters back. The result's `skipped` lists those that stayed. */
  redriveIds(ids: readonly string[], options: WriteOptions & { to?: string } = {}): Promise<api.QueueCount> {
    return this.#post('redrive', options, ['to'], ({ to }) => {
      // A request without IDs would move all dead letters.
      if (list(ids, 'the IDs').length === 0) throw new InvalidError('a redrive by ID needs at least one ID');
      return { id: ids, to };
    });
  }

  /** Deletes the waiting messages, and with `inFlight` also those that are being processed. */
  purge(options: WriteOptions & { inFlight?: boolean } = {}): Promise<api.QueueCount> {
    return this.#post('purge', options, ['inFlight'], ({ inFlight }) => ({ in_flight: inFlight }));
  }

  /** Pauses delivery. Messages are still accepted. */
  pause(options: WriteOptions = {}): Promise<api.QueueControlled> {
    return this.#post('close', options, [], () => ({}));
  }

  /** Resumes delivery. */
  resume(options: WriteOptions = {}): Promise<api.QueueControlled> {
    return this.#post('open', options, [], () => ({}));
  }

  /** Sends one of the `signals` that a barrier queue waits for. */
  sendSignal(name: string, options: GuardOptions = {}): Promise<api.QueueControlled> {
    return this.#post('open', options, ['token'], ({ token }) => ({ signal: text(name, 'the signal'), token }));
  }

  /** Releases a barrier queue's filling generation now, regardless of its conditions. */
  releaseGeneration(options: GuardOptions = {}): Promise<api.QueueControlled> {
    return this.#post('open', options, ['token'], ({ token }) => ({ now: true, token }));
  }

  /** Ends a barrier queue's filling generation without releasing it. `items` decides what becomes of its items. */
  breakGeneration(
    options: GuardOptions & { reason?: string; items?: 'carry_over' | 'dead_letter' | 'drop' } = {},
  ): Promise<api.QueueControlled> {
    return this.#post('break', options, ['token', 'reason', 'items'], ({ token, reason, items }) => ({
      token,
      reason,
      items,
    }));
  }

  /** Returns the settings and message counts. */
  show(options: ReadOptions = {}): Promise<api.Queue> {
    return this.#core.read(this.#path, options);
  }

  /** Deletes the queue with all its messages. */
  delete(options: WriteOptions = {}): Promise<api.Deleted> {
    return this.#core.write({ method: 'DELETE', target: this.#path }, options);
  }

  watch(options: WatchOptions = {}): Watch<api.Queue> {
    return watch(this.#core, this.#path, options);
  }

  async #post<T, O extends WriteOptions>(
    action: string,
    options: O,
    known: readonly (keyof O & string)[],
    query: (options: O) => Query,
  ): Promise<T> {
    checkOptions(options, [...WRITE, ...known]);
    return this.#core.fetch({ method: 'POST', target: withQuery(`${this.#path}/${action}`, query(options)) }, options);
  }
}
