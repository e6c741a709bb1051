/** A message from a queue or subscription that this process must acknowledge or return. */

import { checkOptions, invalid } from '../arguments.js';
import { WRITE } from '../core.js';
import type { WriteOptions } from '../core.js';
import { formatDuration } from '../duration.js';
import type { Duration } from '../duration.js';
import { Value } from '../value.js';
import type { DeliveryState } from './delivery-state.js';

/** The fields that the messages of queues and subscriptions share. */
export interface Message {
  value?: Value;
  headers?: Record<string, string>;
  receipt?: string;
  deliveries?: number;
  valid_for?: string;
}

export interface NackOptions extends WriteOptions {
  /** Why the delivery failed. It is stored with a dead letter, and is cut to 512 bytes. */
  reason?: string | undefined;
  /** How long to hide the message before it is delivered again. */
  delay?: Duration | undefined;
  /** With `false`, the delivery does not count as a failure. */
  count?: boolean | undefined;
  /** Makes the message a dead letter now. */
  fatal?: boolean | undefined;
}

/** The server would reject a longer reason, which would leave the message in flight. */
const MAX_REASON_BYTES = 512;

function shorten(reason: string): string {
  if (typeof reason !== 'string') throw invalid('reason', 'a string', reason);
  const bytes = new Uint8Array(MAX_REASON_BYTES);
  const { written } = new TextEncoder().encodeInto(reason.replace(/\p{Control}/gu, ' '), bytes);
  return new TextDecoder().decode(bytes.subarray(0, written));
}

/**
 * One delivery. Its visibility timeout is renewed in the background until `ack` or `nack`. If it is garbage collected
 * before that, the message is requeued, unless the program has read `receipt`, `message` or `signal`.
 */
export class Delivery<M extends Message = Message> implements AsyncDisposable {
  /** The message as the server sent it, with its ID, group and other fields. */
  readonly message: M;
  readonly value: Value;
  readonly headers: Readonly<Record<string, string>>;
  /** How often the message has been delivered, including this time. */
  readonly attempt: number;
  readonly receipt: string;
  readonly #state: DeliveryState;

  /** @internal */
  constructor(state: DeliveryState, message: M) {
    this.receipt = state.receipt;
    this.message = message;
    this.value = message.value ?? new Value(new Uint8Array());
    this.headers = message.headers ?? {};
    this.attempt = message.deliveries ?? 1;
    this.#state = state;
  }

  /** @internal */
  get state(): DeliveryState {
    return this.#state;
  }

  /** Aborts with a `ClaimLostError` if the message may have gone to another receiver, at a shutdown or a time limit. */
  get signal(): AbortSignal {
    return this.#state.signal;
  }

  /** Whether the delivery is neither settled nor lost. */
  get isOpen(): boolean {
    return this.#state.observe() === undefined;
  }

  text(): string {
    return this.value.text();
  }

  json(): unknown {
    return this.value.json();
  }

  /** Throws a `ClaimLostError` if the delivery has ended. It sends no request. */
  check(): void {
    const loss = this.#state.observe();
    if (loss) throw this.#state.errorFor(loss);
  }

  /** Acknowledges the message, so that it is not delivered again. Rejects with a `ClaimLostError` if too late. */
  async ack(options: WriteOptions = {}): Promise<void> {
    checkOptions(options, WRITE);
    await this.#state.settle('ack', {}, options);
  }

  /** Reports a failure. The message is delivered again, or becomes a dead letter. */
  async nack(options: NackOptions = {}): Promise<void> {
    checkOptions(options, [...WRITE, 'reason', 'delay', 'count', 'fatal']);
    const { count, fatal } = options;
    const reason = options.reason === undefined ? undefined : shorten(options.reason);
    const delay = options.delay === undefined ? undefined : formatDuration(options.delay, 'delay');
    await this.#state.settle('nack', { reason, delay, count, fatal }, options);
  }

  /** Returns the message as a failure, unless it was settled. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (this.isOpen) await this.nack({ reason: 'the receiver did not acknowledge the message' });
  }
}
