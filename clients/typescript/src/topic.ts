/** Topics: publishing, reading and streaming messages. */

import { checkOptions, integer, list } from './arguments.js';
import { fitsSingleRequest, jsonBody, messageBody } from './body.js';
import { CALL, READ, WRITE } from './core.js';
import type { Core, ReadOptions, WriteOptions } from './core.js';
import { formatDuration } from './duration.js';
import type { Duration } from './duration.js';
import { InvalidError } from './errors.js';
import type * as api from './generated/types.js';
import { checkHeaders } from './queue/queue.js';
import { configure } from './settings.js';
import type { ConfigureOptions } from './settings.js';
import { follow, positionIn } from './stream.js';
import type { Frame, FrameReader, Reconnecting, StreamOptions } from './stream.js';
import { Subscription, formatPosition } from './subscription.js';
import type { StartPosition } from './subscription.js';
import type { Call } from './transport/call.js';
import { segment, withQuery } from './transport/url.js';
import type { Query } from './transport/url.js';
import { toValue } from './value.js';
import type { Value, ValueInput } from './value.js';
import type { Gap } from './watch.js';

export interface TopicMessageOptions {
  /** Names consist of lowercase letters, digits and dashes. */
  headers?: Readonly<Record<string, string>> | undefined;
  /** Identifies the message for `max_per_key` and for the filters of subscriptions. */
  key?: string | undefined;
  /** The message expires after this time. */
  ttl?: Duration | undefined;
}

export interface PublishOptions extends WriteOptions {
  /** Fails with `seq_mismatch` unless this is the topic's last sequence number. */
  expectLastSeq?: number | undefined;
}

export interface StartOptions {
  from?: StartPosition | undefined;
  /** Starts after a position from an earlier read: a sequence number for a topic, or a revision for a pattern. */
  after?: number | undefined;
}

export type TopicMessage = api.TopicMessage & { value: Value };

export type TopicUpdate =
  /** All messages of one revision. `after` is the position to continue from. */
  | { readonly type: 'messages'; readonly after: number; readonly revision: number; readonly messages: TopicMessage[] }
  /** `synced` follows the retained messages. `progress` confirms that nothing else was published. */
  | { readonly type: 'synced' | 'progress'; readonly after: number; readonly revision: number }
  | Gap
  | Reconnecting;

const MESSAGE = ['headers', 'key', 'ttl'] as const;

function startQuery({ from, after }: StartOptions): Query {
  if (after === undefined) return { from: from === undefined ? undefined : formatPosition(from) };
  if (from !== undefined) throw new InvalidError('set either from or after');
  return { after: integer(after, 'after') };
}

class TopicReader implements FrameReader<TopicUpdate> {
  readonly #isNumbered: boolean;
  #start: Query;
  #after: number | undefined;

  constructor(options: StartOptions) {
    this.#start = startQuery(options);
    this.#after = options.after;
    this.#isNumbered = typeof (options.after ?? options.from) === 'number';
  }

  resume(): Query {
    return this.#after === undefined ? this.#start : { after: this.#after };
  }

  startOver(): Gap | undefined {
    const from = this.#after;
    this.#after = undefined;
    if (this.#isNumbered) this.#start = { from: 'first' };
    return from === undefined ? undefined : { type: 'gap', from, to: 0 };
  }

  read(frame: Frame): TopicUpdate | undefined {
    const { type } = frame;
    if (type === 'gap') {
      // If the cluster was recreated, `to` is lower than the old position.
      this.#after = positionIn(frame, 'to');
      return { type, from: positionIn(frame, 'from'), to: this.#after };
    }
    if (type !== 'change' && type !== 'synced' && type !== 'progress') return undefined;
    const [seen, after, revision] = [this.#after ?? -1, positionIn(frame, 'after'), positionIn(frame, 'revision')];
    this.#after = Math.max(seen, after);
    if (type !== 'change') return { type, after: this.#after, revision };
    return after > seen
      ? { type: 'messages', after, revision, messages: frame['events'] as TopicMessage[] }
      : undefined;
  }
}

/** A topic, or a pattern in which `*` matches one segment of a name and `>` matches the rest. */
export class Topic {
  readonly name: string;
  readonly #core: Core;
  readonly #path: string;

  /** @internal */
  constructor(core: Core, name: string) {
    this.name = name;
    this.#core = core;
    this.#path = `/v1/topics/${segment(name)}`;
  }

  async publish(value: ValueInput, options: TopicMessageOptions & PublishOptions = {}): Promise<api.Published> {
    checkOptions(options, [...WRITE, ...MESSAGE, 'expectLastSeq']);
    const { headers, key, ttl, ...rest } = options;
    const fields = { value: toValue(value), headers: checkHeaders(headers), key, ttl };
    // A program's own key may be repeated by another release of this library, which must then send the same request.
    const needsBatch = options.idempotencyKey !== undefined || !fitsSingleRequest(fields.value, headers);
    if (needsBatch) return this.publishAll([fields], rest);

    const query = { key, ttl: ttl === undefined ? undefined : formatDuration(ttl, 'ttl') };
    const target = withQuery(`${this.#path}/messages`, { ...query, expect_last_seq: options.expectLastSeq });
    const call: Call = { method: 'POST', target, ...messageBody(fields.value, headers) };
    const published = await this.#core.combiner.send<api.Published>(this.#path, call, rest);
    return { first_seq: published.seq, ...published };
  }

  /** Publishes several messages atomically, with consecutive sequence numbers. */
  async publishAll(
    messages: readonly (TopicMessageOptions & { value: ValueInput })[],
    options: PublishOptions = {},
  ): Promise<api.Published> {
    checkOptions(options, [...WRITE, 'expectLastSeq']);
    const items = list(messages, 'the messages').map((message) => {
      checkOptions(message, [...MESSAGE, 'value']);
      return { ...message, value: toValue(message.value), headers: checkHeaders(message.headers) };
    });
    const target = withQuery(`${this.#path}/messages`, { batch: true, expect_last_seq: options.expectLastSeq });
    return this.#core.fetch({ method: 'POST', target, ...jsonBody({ items }) }, options);
  }

  /** Returns one page of messages, by default from the first. Continue with its `after` while it has `more`. */
  async read(
    options: StartOptions & ReadOptions & { limit?: number | undefined } = {},
  ): Promise<Omit<api.TopicMessages, 'items'> & { items: TopicMessage[] }> {
    checkOptions(options, [...READ, 'from', 'after', 'limit']);
    const start = startQuery((options.from ?? options.after) === undefined ? { from: 'first' } : options);
    const call: Call = {
      method: 'GET',
      target: withQuery(`${this.#path}/messages`, { ...start, limit: options.limit }),
    };
    return this.#core.fetch(call, options);
  }

  /** Returns one retained message by its sequence number. */
  async message(seq: number, options: ReadOptions = {}): Promise<TopicMessage> {
    return this.#core.read(`${this.#path}/messages/${integer(seq, 'seq', 1)}?format=json`, options);
  }

  /**
   * Streams messages, each once and in order, across disconnects. By default it starts with new messages, or
   * with all current values of a topic that has `max_per_key`. It connects on the first read.
   */
  subscribe(options: StartOptions & StreamOptions = {}): AsyncGenerator<TopicUpdate, never> {
    checkOptions(options, [...CALL, 'heartbeat', 'from', 'after']);
    return follow(this.#core, { target: `${this.#path}/messages`, reader: new TopicReader(options) }, options);
  }

  /** Returns a durable subscription, which stores its position and redelivers what is not acknowledged. */
  subscription(name: string): Subscription {
    return new Subscription(this.#core, this.name, name);
  }

  /** Lists the durable subscriptions, with their positions and lag. */
  subscriptions(options: ReadOptions = {}): AsyncGenerator<api.Subscription, void> {
    checkOptions(options, READ);
    return this.#core.pages(`${this.#path}/subscriptions`, options);
  }

  /** Changes the given settings, and keeps the others unless `reset` names them. */
  configure(
    settings: api.TopicConfigRequest,
    options: ConfigureOptions<api.TopicConfigRequest> = {},
  ): Promise<api.Topic> {
    return configure(this.#core, this.#path, settings, options);
  }

  show(options: ReadOptions = {}): Promise<api.Topic> {
    return this.#core.read(this.#path, options);
  }

  /** Deletes the topic's messages, settings and subscriptions. */
  delete(options: WriteOptions = {}): Promise<api.TopicDeleted> {
    return this.#core.write({ method: 'DELETE', target: this.#path }, options);
  }
}
