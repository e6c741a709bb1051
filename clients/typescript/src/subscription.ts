/** Durable subscriptions of topics. */

import { integer, invalid } from './arguments.js';
import type { Core, ReadOptions, WriteOptions } from './core.js';
import type * as api from './generated/types.js';
import type { Delivery } from './queue/delivery.js';
import { Inbox } from './queue/inbox.js';
import type { ReceiveOptions } from './queue/inbox.js';
import { work } from './queue/worker.js';
import type { Handler, WorkOptions } from './queue/worker.js';
import { configure } from './settings.js';
import type { ConfigureOptions } from './settings.js';
import { segment, withQuery } from './transport/url.js';

/** Where to start in a topic: at new messages, the first or last retained one, a sequence number, or a time. */
export type StartPosition = 'new' | 'first' | 'last' | number | Date;

export function formatPosition(position: StartPosition): string {
  if (typeof position === 'number') return String(integer(position, 'a sequence number'));
  if (position instanceof Date && !Number.isNaN(position.getTime())) return position.toISOString();
  if (typeof position === 'string') return position;
  throw invalid('the position', '"new", "first", "last", a sequence number or a Date', position);
}

/** Each message goes to one of the subscription's consumers, as in a queue. */
export class Subscription {
  readonly name: string;
  readonly #core: Core;
  readonly #path: string;
  readonly #inbox: Inbox<api.TopicDelivery>;

  /** @internal */
  constructor(core: Core, topic: string, name: string) {
    this.name = name;
    this.#core = core;
    this.#path = `/v1/topics/${segment(topic)}/subscriptions/${segment(name)}`;
    this.#inbox = new Inbox(core, this.#path, { topic, subscription: name });
  }

  /** The same as {@link configure}. */
  declare(
    settings: api.SubscriptionConfig = {},
    options: ConfigureOptions<api.SubscriptionConfig> = {},
  ): Promise<api.Subscription> {
    return this.configure(settings, options);
  }

  /**
   * Creates the subscription, or changes the given settings and keeps the others unless `reset` names them. `forward_to`
   * names a queue that gets each message, and `''` stops the forwarding. Receiving from a subscription that forwards
   * fails with `subscription_forwards`.
   */
  async configure(
    settings: api.SubscriptionConfig = {},
    options: ConfigureOptions<api.SubscriptionConfig> = {},
  ): Promise<api.Subscription> {
    const subscription: api.Subscription = await configure(this.#core, this.#path, settings, options);
    this.#inbox.forgetSettings();
    return subscription;
  }

  /** Runs `handler` for each message until `signal` aborts, like a queue's `work`. */
  work(handler: Handler<api.TopicDelivery>, options: WorkOptions<api.TopicDelivery> = {}): Promise<void> {
    return work(this.#inbox, handler, options);
  }

  /** Returns up to `max` messages, or none if `wait` times out. Each must be settled with `ack` or `nack`. */
  receive(options: ReceiveOptions = {}): Promise<Delivery<api.TopicDelivery>[]> {
    return this.#inbox.receive(options);
  }

  /** Moves the subscription to another position, and discards its outstanding deliveries. */
  async seek(to: StartPosition, options: WriteOptions = {}): Promise<api.Subscription> {
    const target = withQuery(`${this.#path}/seek`, { to: formatPosition(to) });
    return this.#core.write({ method: 'POST', target }, options);
  }

  /** Returns the position and lag. */
  show(options: ReadOptions = {}): Promise<api.Subscription> {
    return this.#core.read(this.#path, options);
  }

  delete(options: WriteOptions = {}): Promise<api.Deleted> {
    return this.#core.write({ method: 'DELETE', target: this.#path }, options);
  }
}
