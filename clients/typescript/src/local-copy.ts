/** The lifecycle of a local copy of cluster state that a background loop keeps current: a mirror or a resolver. */

import { abortable, isAborted, onAbort, throwIfAborted } from './abort.js';
import { checkOptions } from './arguments.js';
import { inForeground, sleep } from './clock.js';
import type { CallOptions, Core } from './core.js';
import { ClosedError, isUnauthenticated, messageOf } from './errors.js';
import { warn } from './log.js';
import { Backoff } from './transport/backoff.js';

export abstract class LocalCopy implements AsyncDisposable {
  #core: Core | undefined;
  #revision = 0;
  #version = 0;
  #error: Error | undefined;
  #hasEnded = false;
  #wake: (() => void) | undefined;
  #woken: Promise<void> | undefined;
  #loop: Promise<void> | undefined;
  readonly #closer = new AbortController();
  readonly #name: string;

  /** `name` identifies the copy in warnings. @internal */
  constructor(name: string) {
    this.#name = name;
  }

  /** The revision of the cluster that the copy reflects. */
  get revision(): number {
    return this.#revision;
  }

  /** `false` while the copy may be out of date: during an outage, and once it has ended. */
  get isConnected(): boolean {
    return this.#error === undefined;
  }

  /** Why the copy may be out of date, or `undefined` while it follows the cluster. */
  get error(): Error | undefined {
    return this.#error;
  }

  /**
   * Yields the copy now, and then after each change. Changes during one iteration are combined. It ends when the
   * copy is closed, and throws if it has stopped for another reason, such as a revoked permission.
   */
  async *changes(options: Pick<CallOptions, 'signal'> = {}): AsyncGenerator<this, void> {
    checkOptions(options, ['signal']);
    for (let seen = 0; !this.#closer.signal.aborted;) {
      throwIfAborted([options.signal]);
      this.checkOpen();
      if (seen === this.#version) {
        await this.#nextEvent(options.signal);
      } else {
        seen = this.#version;
        yield this;
      }
    }
  }

  /** Stops following the cluster. Later reads throw a `ClosedError`. */
  async close(): Promise<void> {
    this.#closer.abort(new ClosedError('the local copy is closed'));
    await this.#loop;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Starts the loop, and waits for the first state. `signal` cancels only this wait. @internal */
  async start(core: Core, signal: AbortSignal | undefined): Promise<this> {
    this.#core = core;
    const stopListening = onAbort([signal], () => void this.close());
    try {
      throwIfAborted([signal]);
      this.#loop = core.track(this.#run(core));
      while (this.#version === 0) {
        this.checkOpen();
        await this.#nextEvent(signal);
      }
      return this;
    } finally {
      stopListening();
    }
  }

  /** Reads the state and follows its changes, until that fails. @internal */
  protected abstract follow(signal: AbortSignal): Promise<void>;

  /** Records that the copy is current. @internal */
  protected updated(revision: number, hasChanged: boolean): void {
    this.#revision = revision;
    this.#error = undefined;
    if (!hasChanged) return;
    this.#version++;
    this.#wake?.();
  }

  /** @internal */
  protected interrupted(error: Error): void {
    this.#error = error;
  }

  /** Throws if the copy will never be updated again, so that it cannot go stale unnoticed. @internal */
  protected checkOpen(): void {
    if (!this.#hasEnded || !this.#error) return;
    this.#core?.noteFailure();
    throw this.#error;
  }

  #nextEvent(signal: AbortSignal | undefined): Promise<void> {
    this.#woken ??= new Promise((resolve) => {
      this.#wake = () => {
        this.#woken = undefined;
        resolve();
      };
    });
    return inForeground(abortable(this.#woken, [signal]));
  }

  async #run(core: Core): Promise<void> {
    const { signal } = this.#closer;
    const backoff = new Backoff();
    for (;;) {
      try {
        await this.follow(signal);
      } catch (error) {
        const isRejected = isUnauthenticated(error) && core.transport.rejections.areReplaceable;
        if (isRejected && this.#version > 0 && !isUnauthenticated(this.#error)) {
          warn(`${this.#name} is out of date until its credentials are accepted: ${messageOf(error)}`);
        }
        if (!this.#error) backoff.reset();
        this.#error = error as Error;
        if (this.#version === 0 || (!isRejected && core.transport.isFinal(error))) break;
        // After an abort, the next round ends with the matching error.
        await sleep(backoff.next(), [core.closing, signal], true).catch(() => undefined);
      }
    }

    if (this.#version > 0 && !isAborted([core.closing, signal])) {
      warn(`${this.#name} has stopped: ${messageOf(this.#error)}`);
    }
    this.#hasEnded = true;
    this.#wake?.();
  }
}
