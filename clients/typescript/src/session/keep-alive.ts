/**
 * Repeats the renewals of sessions, deliveries and registrations. It knows nothing about what it renews, and
 * exchanges only plain data with its users, so that it can also run in a worker thread.
 */

import type { Call, Failure, Reply } from '../transport/call.js';
import type { Transport } from '../transport/transport.js';
import { Renewer } from './renewer.js';
import type { Item } from './shared-renewal.js';

/** Sessions and registrations are items, which share a request. Deliveries have a call of their own. */
export type Subject = Item | Call;

export interface RenewalResult {
  readonly subject: Subject;
  readonly outcome: Reply | Failure;
  /** When the outcome arrived. That can be long before the listener runs. */
  readonly received: number;
}

export type RenewalListener = (result: RenewalResult) => void;

/** Something that is renewed every third of a TTL, whatever the errors, until it is stopped. */
export interface Renewal {
  /** Replaces the subject. With `delay`, the next renewal is sent at most that many milliseconds from now. */
  update(subject: Subject, delay?: number): void;
  stop(): void;
}

export interface KeepAlive {
  /** Whether a blocked event loop stops the renewals. */
  readonly isOnEventLoop: boolean;
  start(subject: Subject, ttl: number, delay: number, listener: RenewalListener): Renewal;
  /** Delivers the results that are waiting for the event loop. Call it before deciding that time has run out. */
  flush(): void;
  close(): Promise<void>;
}

/** Renews on the current thread. */
export class LocalKeepAlive implements KeepAlive {
  readonly isOnEventLoop = true;
  readonly #transport: Transport;
  readonly #shared: Renewer;

  constructor(transport: Transport) {
    this.#transport = transport;
    this.#shared = new Renewer(transport);
  }

  start(subject: Subject, ttl: number, delay: number, listener: RenewalListener): Renewal {
    const renewer = 'list' in subject ? this.#shared : new Renewer(this.#transport);
    return renewer.start(subject, ttl, delay, listener);
  }

  flush(): void {
    // Results are delivered as they arrive.
  }

  close(): Promise<void> {
    return Promise.resolve();
  }
}
