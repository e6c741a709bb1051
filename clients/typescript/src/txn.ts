/** Transactions: conditions and operations that are applied atomically. */

import { callable, checkOptions, integer, invalid, isBytes, text } from './arguments.js';
import { jsonBody } from './body.js';
import { WRITE } from './core.js';
import type { Core } from './core.js';
import { EXPIRY, expiryFields } from './expiry.js';
import type { ExpiryOptions, KeepExpiryOptions } from './expiry.js';
import { checkFence } from './fence.js';
import type { FencingToken } from './fence.js';
import type * as api from './generated/types.js';
import type { CommentOptions, Key } from './kv.js';
import { Delivery } from './queue/delivery.js';
import { MESSAGE, messageFields } from './queue/queue.js';
import type { MessageOptions } from './queue/queue.js';
import { leaseOf, liveId } from './session/session.js';
import type { Session } from './session/session.js';
import type { TopicMessageOptions } from './topic.js';
import { withQuery } from './transport/url.js';
import { toValue } from './value.js';
import type { ValueInput } from './value.js';

/** How the current state relates to the given value. */
export type Comparison = 'equal' | 'not_equal' | 'less' | 'greater';

function keyField(key: Key, name: 'key' | 'prefix' = 'key'): Record<string, string> {
  return isBytes(key) ? { [`${name}_base64`]: key.toBase64() } : { [name]: text(key, name) };
}

/** The operations of one branch. Each adds one item to the result's `results`, in order. */
export class Operations {
  /** @internal */
  readonly operations: object[] = [];
  /** @internal */
  readonly deliveries: Delivery[] = [];

  get(key: Key): this {
    return this.#add({ op: 'get', ...keyField(key) });
  }

  put(
    key: Key,
    value: ValueInput,
    options: { session?: Session; keepSession?: boolean } & ExpiryOptions & KeepExpiryOptions = {},
  ): this {
    checkOptions(options, [...EXPIRY, 'session', 'keepSession', 'keepExpiry']);
    const life = { session: liveId(options.session), keep_session: options.keepSession, ...expiryFields(options) };
    return this.#add({ op: 'put', ...keyField(key), value: toValue(value), ...life });
  }

  delete(key: Key): this {
    return this.#add({ op: 'delete', ...keyField(key) });
  }

  deletePrefix(prefix: Key): this {
    return this.#add({ op: 'delete', ...keyField(prefix, 'prefix') });
  }

  /** Adds to a counter. If the result would be out of bounds, the transaction fails with `out_of_range`. */
  add(counter: string, delta = 1, bounds: { min?: number; max?: number } = {}): this {
    checkOptions(bounds, ['min', 'max']);
    return this.#add({
      op: 'add',
      counter: text(counter, 'counter'),
      delta: integer(delta, 'delta', -Infinity),
      ...bounds,
    });
  }

  send(queue: string, value: ValueInput, options: Omit<MessageOptions, 'id'> = {}): this {
    checkOptions(options as MessageOptions, MESSAGE);
    return this.#add({ op: 'send', queue: text(queue, 'queue'), ...messageFields(value, options) });
  }

  publish(topic: string, value: ValueInput, options: TopicMessageOptions = {}): this {
    checkOptions(options, ['key', 'ttl', 'headers']);
    const { key, ...rest } = options;
    return this.#add({ op: 'publish', topic: text(topic, 'topic'), value: toValue(value), message_key: key, ...rest });
  }

  /** Acknowledges a delivery together with its results. If it is stale, the transaction fails with `receipt_stale`. */
  ack(delivery: Delivery): this {
    if (!(delivery instanceof Delivery)) throw invalid('the delivery', 'one from receive or work', delivery);
    this.deliveries.push(delivery);
    return this.#add({ op: 'ack', ...delivery.state.origin, receipt: delivery.receipt });
  }

  #add(operation: object): this {
    this.operations.push(operation);
    return this;
  }
}

/** Builds a transaction. Its operations run if all conditions are true, and those of `otherwise` if not. */
export class Txn extends Operations {
  readonly #core: Core;
  readonly #conditions: object[] = [];
  readonly #otherwise = new Operations();

  /** @internal */
  constructor(core: Core) {
    super();
    this.#core = core;
  }

  whenExists(key: Key): this {
    return this.#when({ ...keyField(key), exists: true });
  }

  whenAbsent(key: Key): this {
    return this.#when({ ...keyField(key), exists: false });
  }

  /** Compares the key's value byte for byte. */
  whenValue(key: Key, value: ValueInput, is?: Comparison): this {
    return this.#when({ ...keyField(key), value: toValue(value), is });
  }

  /** Compares the key's `mod_revision`. */
  whenRevision(key: Key, revision: number, is?: Comparison): this {
    return this.#when({ ...keyField(key), mod_revision: integer(revision, 'revision'), is });
  }

  /** Compares the number of writes since the key was created. */
  whenVersion(key: Key, version: number, is?: Comparison): this {
    return this.#when({ ...keyField(key), version: integer(version, 'version'), is });
  }

  whenCounter(name: string, value: number, is?: Comparison): this {
    return this.#when({ counter: text(name, 'name'), value: integer(value, 'value', -Infinity), is });
  }

  whenHeld(fence: FencingToken): this {
    const { claim, token } = checkFence(fence);
    return this.#when({ held: claim, token });
  }

  whenAlive(session: Session): this {
    return this.#when({ session: leaseOf(session).id });
  }

  /** Adds the operations that run if a condition is false. */
  otherwise(build: (operations: Operations) => unknown): this {
    callable(build, 'the argument of otherwise');
    build(this.#otherwise);
    return this;
  }

  /** Applies the transaction. A false condition is not an error, so check `succeeded`. */
  async commit(options: CommentOptions = {}): Promise<api.TxnResult> {
    checkOptions(options, [...WRITE, 'comment']);
    const target = withQuery('/v1/txn', { comment: options.comment });
    const body = jsonBody({ if: this.#conditions, then: this.operations, else: this.#otherwise.operations });
    const result = this.#core.fetch<api.TxnResult>({ method: 'POST', target, ...body }, options);
    const settle = (branch: Operations, when: boolean): Promise<void>[] =>
      branch.deliveries.map((delivery) =>
        delivery.state.settleWith(result.then(({ succeeded }) => succeeded === when)),
      );
    await Promise.all([result, ...settle(this, true), ...settle(this.#otherwise, false)]);
    return result;
  }

  #when(condition: object): this {
    this.#conditions.push(condition);
    return this;
  }
}
