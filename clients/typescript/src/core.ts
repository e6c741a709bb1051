/** The state that all handles of one client share: the transport, the keep-alive, and what must be closed. */

import { platform } from '#platform';
import { abortable, throwIfAborted } from './abort.js';
import type { Signals } from './abort.js';
import { checkOptions, invalid } from './arguments.js';
import { now, settlesWithin } from './clock.js';
import { Combiner } from './combiner.js';
import { resolveSettings } from './config.js';
import type { ClientOptions, Settings } from './config.js';
import { formatDuration, timeLimit } from './duration.js';
import type { Duration } from './duration.js';
import { ClosedError, ProtocolError, isProblem, messageOf } from './errors.js';
import { ifHeld } from './fence.js';
import type { FencingToken } from './fence.js';
import { warn } from './log.js';
import { LocalKeepAlive } from './session/keep-alive.js';
import type { KeepAlive } from './session/keep-alive.js';
import { LossChannels } from './session/losses.js';
import { Turns } from './queue/turns.js';
import type { Call, Reply } from './transport/call.js';
import { Transport } from './transport/transport.js';
import type { SharedAttempt } from './transport/transport.js';
import { withQuery } from './transport/url.js';

export interface CallOptions {
  /** Cancels the call, which then rejects with an `AbortError`. */
  signal?: AbortSignal | undefined;
  /** Replaces the client's `timeout` for this call. */
  timeout?: Duration | undefined;
  /** The W3C trace context to pass on. */
  traceparent?: string | undefined;
}

export interface ReadOptions extends CallOptions {
  /** `stale` reads the node's local state, which works without a leader. */
  consistency?: 'linearizable' | 'stale' | undefined;
  /** How old a stale read may be. */
  maxStale?: Duration | undefined;
  /** The oldest revision that the read may show. */
  minRevision?: number | undefined;
}

export interface WriteOptions extends CallOptions {
  /** Applies the write only while these claims are held. */
  fence?: FencingToken | readonly FencingToken[] | undefined;
  /** Replaces the generated key, so that the write is applied only once even across restarts of the program. */
  idempotencyKey?: string | undefined;
}

export const CALL = ['signal', 'timeout', 'traceparent'] as const;
export const READ = [...CALL, 'consistency', 'maxStale', 'minRevision'] as const;
export const WRITE = [...CALL, 'fence', 'idempotencyKey'] as const;

/** How long a failed or cancelled call waits for its cleanup, which then continues in the background. */
export const CLEANUP_GRACE = 1000;

function headerValue(value: unknown, what: string): string {
  if (typeof value === 'string' && /^[!-~]+$/.test(value)) return value;
  throw invalid(what, 'printable ASCII without spaces', value);
}

export class Core {
  readonly transport: Transport;
  readonly endpoints: readonly string[];
  /** Starts the handlers of all workers, because they share one event loop. */
  readonly turns: Turns;
  readonly combiner: Combiner;
  readonly losses = new LossChannels(this);
  /** The releases in progress, by claimed object. A new claim waits for them. */
  readonly releases = new Map<string, Promise<unknown>>();
  readonly #settings: Settings;
  readonly #usesThread: boolean;
  readonly #traceparent: ClientOptions['traceparent'];
  readonly #closer = new AbortController();
  readonly #tasks = new Set<Promise<unknown>>();
  #keepAlive: Promise<KeepAlive> | undefined;
  #closed: Promise<void> | undefined;
  /** Aborts when `close` begins. It ends the users' calls, and makes every open resource clean up. */
  readonly closing: AbortSignal = this.#closer.signal;
  /** Whether the program can have seen the close, as in a call that failed. A handler may then have stopped early. */
  isCloseNoticed = false;

  constructor(options: ClientOptions) {
    this.#settings = resolveSettings(options);
    this.#usesThread = options.keepAlive === 'thread';
    this.#traceparent = options.traceparent;
    this.transport = new Transport(this.#settings);
    this.combiner = new Combiner(this, options.combineSends ?? true);
    this.turns = new Turns(this.transport);
    this.endpoints = this.#settings.endpoints;
  }

  /** Call this when the program is about to get an error, which may be due to `close`. */
  noteFailure(): void {
    this.isCloseNoticed ||= this.closing.aborted;
  }

  /** Passes on the error of a user's call. */
  readonly rethrow = (error: unknown): never => {
    this.noteFailure();
    throw error;
  };

  /** Applies the options that all calls share. */
  prepare(call: Call, options: ReadOptions & WriteOptions): Call {
    const { fence, idempotencyKey, consistency, maxStale, minRevision } = options;
    const traceparent = options.traceparent ?? this.#currentTrace(call);
    let { headers, target } = call;
    if (traceparent) headers = { ...headers, traceparent: headerValue(traceparent, 'traceparent') };
    if (fence !== undefined) headers = { ...headers, 'if-held': ifHeld(fence) };
    if ((consistency ?? maxStale ?? minRevision) !== undefined) {
      const max_stale = maxStale === undefined ? undefined : formatDuration(maxStale, 'maxStale');
      target = withQuery(target, { consistency, max_stale, min_revision: minRevision });
    }
    const key = idempotencyKey === undefined ? call.key : headerValue(idempotencyKey, 'idempotencyKey');
    return headers === call.headers && target === call.target && key === call.key
      ? call
      : { ...call, headers, target, key };
  }

  #currentTrace(call: Call): string | undefined {
    try {
      const traceparent = this.#traceparent?.();
      return traceparent && headerValue(traceparent, 'traceparent');
    } catch (error) {
      // Cleanup runs outside the user's trace context, and must not fail because of that.
      if (call.background) return undefined;
      throw error;
    }
  }

  /** Returns the time limit of a call in milliseconds. */
  timeoutOf(options: CallOptions): number {
    return timeLimit(options.timeout ?? this.transport.timeout, 'timeout');
  }

  /** Sends a user's call. The caller has checked `options`. */
  send<T>(
    call: Call,
    options: ReadOptions & WriteOptions,
    signals: Signals = [],
    shared?: SharedAttempt,
  ): Promise<Reply<T>> {
    const timeout = this.timeoutOf(options);
    const sent = this.transport.send<T>(
      this.prepare(call, options),
      [this.closing, options.signal, ...signals],
      timeout,
      shared,
    );
    return call.background ? sent : sent.catch(this.rethrow);
  }

  /** Like {@link send}, for a call whose response must have a body. */
  async fetch<T>(call: Call, options: ReadOptions & WriteOptions, shared?: SharedAttempt): Promise<T> {
    const { data, status } = await this.send<T | undefined>(call, options, [], shared);
    if (data !== undefined) return data;
    throw new ProtocolError(
      `the response has status ${status} and no body`,
      call.method === 'GET' ? 'none' : 'unknown',
    );
  }

  async read<T>(target: string, options: ReadOptions): Promise<T> {
    checkOptions(options, READ);
    return this.fetch({ method: 'GET', target }, options);
  }

  async write<T>(call: Call, options: WriteOptions): Promise<T> {
    checkOptions(options, WRITE);
    return this.fetch(call, options);
  }

  /** Yields the items of all pages of a list. The caller has checked `options`. */
  async *pages<T>(target: string, options: ReadOptions & { revision?: number | undefined }): AsyncGenerator<T, void> {
    let cursor: string | undefined;
    do {
      // A cursor includes its revision, and the server rejects both together.
      const position = cursor === undefined ? { revision: options.revision } : { cursor };
      const call: Call = { method: 'GET', target: withQuery(target, position) };
      const page = await this.fetch<{ items?: T[]; next_cursor?: string | null }>(call, options);
      if (!Array.isArray(page.items)) throw new ProtocolError('the response to a list has no items');
      yield* page.items;
      cursor = page.next_cursor ?? undefined;
    } while (cursor !== undefined);
  }

  /** Sends a call that gives something back. It continues while the client closes, and logs if it gives up. */
  cleanUp<T>(call: Call): Promise<Reply<T>> {
    const background = this.prepare({ ...call, background: true }, {});
    const sent = this.track(this.transport.send<T>(background, [this.transport.closed]));
    sent.catch((error: unknown) => {
      const isGone = isProblem(error) && [404, 409, 410].includes(error.status);
      if (isGone || error instanceof ClosedError) return;
      warn(
        `${call.method} ${call.target.replace(/\?.*/, '')} failed, so the cleanup is left to a timeout: ${messageOf(error)}`,
      );
    });
    return sent;
  }

  /** Makes `close` wait for `task`, and marks its rejection as handled. */
  track<T>(task: Promise<T>): Promise<T> {
    const forget = (): boolean => this.#tasks.delete(task);
    this.#tasks.add(task);
    task.then(forget, forget);
    return task;
  }

  /** Returns the keep-alive, which is started on first use. */
  async keepAlive(signal: AbortSignal | undefined): Promise<KeepAlive> {
    this.noteFailure();
    throwIfAborted([this.closing, signal]);
    this.#keepAlive ??= this.#usesThread
      ? platform.startKeepAliveThread(this.#settings, this.transport)
      : Promise.resolve(new LocalKeepAlive(this.transport));
    return this.#usesThread ? abortable(this.#keepAlive, [this.closing, signal]) : this.#keepAlive;
  }

  close(limit: number): Promise<void> {
    return (this.#closed ??= this.#shutDown(limit));
  }

  async #shutDown(limit: number): Promise<void> {
    const end = now() + limit;
    this.transport.hurry();
    this.#closer.abort(new ClosedError('the client is closed'));
    while (this.#tasks.size > 0 && now() < end) {
      await settlesWithin(Promise.allSettled(this.#tasks), end - now());
    }
    if (this.#tasks.size > 0 && limit > 0)
      warn('closing the client has timed out, so what it holds expires with its TTL');
    this.transport.close();
    const keepAlive = await this.#keepAlive?.catch(() => undefined);
    await keepAlive?.close();
  }
}
