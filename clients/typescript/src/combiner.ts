/**
 * Combines concurrent sends to one queue or topic into batches, with one request in flight. A batch never changes once
 * it has left, and its calls are repeated under new idempotency keys only if no attempt of it can have been applied.
 */

import { platform } from '#platform';
import { abortError, isAborted, onAbort } from './abort.js';
import type { Signals } from './abort.js';
import { jsonBody } from './body.js';
import { now, settlesWithin } from './clock.js';
import type { Core, WriteOptions } from './core.js';
import { CoracleError, ProtocolError, UnreachableError, isProblem } from './errors.js';
import type { Call } from './transport/call.js';
import type { Value } from './value.js';

const MAX_ITEMS = 100;
const MAX_BYTES = 256 << 10;
/** Larger values gain little from a batch, and are faster in parallel requests. */
const MAX_VALUE_BYTES = 32 << 10;
/** After this many milliseconds, a call stops waiting for the request in flight, which may be stalled. */
const MAX_HOLD = 1000;

const MEDIA_TYPE = /^[\w.+-]+\/[\w.+-]+(;.*\S)?$/;
const FORM = /^(application\/x-www-form-urlencoded|multipart\/form-data)/i;
const MAX_TYPE_BYTES = 255;

export interface Combinable<T> {
  /** The path of the messages of the queue or topic. */
  readonly path: string;
  /** The request for this message alone. */
  readonly call: Call;
  /** The message as an item of a batch, if that has exactly the same effect. */
  readonly item: string | undefined;
  /** Returns the result of each message, given a response's body and the number of messages sent. */
  readonly split: (data: object, count: number) => readonly T[];
}

interface Entry {
  readonly message: Combinable<unknown>;
  readonly size: number;
  readonly started: number;
  readonly signals: Signals;
  /** The batch that it has left in. */
  batch: Batch | undefined;
  hasEnded: boolean;
  readonly stopListening: () => void;
  readonly resolve: (result: unknown) => void;
  readonly reject: (error: unknown) => void;
}

interface Batch {
  callers: number;
  /** Ends the request once it has no callers. */
  readonly aborter: AbortController;
}

/** Returns a message as JSON for a batch, or `undefined` if it has to travel alone. */
export function encodeItem(fields: { readonly value: Value }): string | undefined {
  const { bytes, contentType } = fields.value;
  // A single call trims, replaces or rejects some content types that an item stores as given.
  const isPlain = MEDIA_TYPE.test(contentType) && !FORM.test(contentType) && contentType.length <= MAX_TYPE_BYTES;
  return isPlain && bytes.length <= MAX_VALUE_BYTES ? (jsonBody(fields).body as string) : undefined;
}

export function batchCall(path: string, items: readonly (string | undefined)[]): Call {
  const headers = { 'content-type': 'application/json' };
  return { method: 'POST', target: `${path}?batch=true`, headers, body: `{"items":[${items.join(',')}]}` };
}

export class Combiner {
  readonly #core: Core;
  readonly #lanes = new Map<string, Lane>();

  constructor(core: Core) {
    this.#core = core;
  }

  /** Sends a message, and returns its own result. The caller has checked `options`. */
  async send<T>(message: Combinable<T>, options: WriteOptions): Promise<T> {
    const core = this.#core;
    // A fence, idempotency key or trace context applies to a whole request.
    const hasOwnHeaders = core.prepare(message.call, options) !== message.call;
    if (message.item === undefined || hasOwnHeaders || isAborted([core.closing, options.signal])) {
      return resultsOf(message, await core.fetch(message.call, options), 1)[0] as T;
    }

    const timeout = core.timeoutOf(options);
    const key = `${timeout} ${message.path}`;
    const lane = this.#lanes.get(key) ?? new Lane(core, timeout, () => this.#lanes.delete(key));
    this.#lanes.set(key, lane);
    return lane.add(message, options.signal).catch(core.rethrow) as Promise<T>;
  }
}

/** The calls to one path with one timeout. It exists while one of them is in flight. */
class Lane {
  readonly #core: Core;
  readonly #timeout: number;
  readonly #patience: number;
  readonly #onIdle: () => void;
  readonly #waiting = new Set<Entry>();
  /** The calls that left last. Those before them hold nothing up, even if they are still in flight. */
  #latest: readonly Entry[] | undefined;
  #watchdog: ReturnType<typeof setTimeout> | undefined;

  constructor(core: Core, timeout: number, onIdle: () => void) {
    this.#core = core;
    this.#timeout = timeout;
    this.#patience = Math.min(MAX_HOLD, timeout / 4);
    this.#onIdle = onIdle;
  }

  add(message: Combinable<unknown>, signal: AbortSignal | undefined): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const signals = [this.#core.closing, signal];
      const stopListening = onAbort(signals, () => this.#cancel(entry));
      const size = sizeOf(message.item ?? '');
      const started = now();
      const entry: Entry = {
        message,
        size,
        started,
        signals,
        batch: undefined,
        hasEnded: false,
        stopListening,
        resolve,
        reject,
      };

      this.#waiting.add(entry);
      if (this.#latest) this.#watchdog ??= setTimeout(this.#depart, this.#patience);
      else this.#depart();
    });
  }

  #cancel(entry: Entry): void {
    const { batch } = entry;
    this.#waiting.delete(entry);
    end(entry);
    entry.reject(abortError(entry.signals, batch ? 'unknown' : 'none'));
    if (batch && --batch.callers === 0) batch.aborter.abort();
  }

  readonly #depart = (): void => {
    const entries = this.#take();
    const [oldest] = this.#waiting;
    clearTimeout(this.#watchdog);
    this.#watchdog = oldest && setTimeout(this.#depart, Math.max(oldest.started + this.#patience - now(), 0));

    if (entries.length === 0) return;
    this.#latest = entries;
    void this.#send(entries);
  };

  #take(): Entry[] {
    const entries = [];
    let bytes = 0;
    for (const entry of this.#waiting) {
      bytes += entry.size;
      if (entries.length === MAX_ITEMS || (entries.length > 0 && bytes > MAX_BYTES)) break;
      entries.push(entry);
      this.#waiting.delete(entry);
    }
    return entries;
  }

  async #send(entries: readonly Entry[]): Promise<void> {
    const first = entries[0] as Entry;
    if (entries.length === 1) {
      await this.#sendAlone(first);
    } else {
      await this.#sendBatch(first, entries);
      // Callers that send again at once then meet in the next batch.
      await platform.nextTurn();
    }

    if (this.#latest !== entries) return;
    this.#depart();
    if (this.#latest === entries) this.#onIdle();
  }

  async #sendAlone(entry: Entry): Promise<void> {
    const { message, signals } = entry;
    end(entry);
    try {
      const timeLeft = this.#timeLeft(entry);
      if (timeLeft <= 0) throw new UnreachableError(`the timeout passed before a message to ${message.path} was sent`);
      const { data } = await this.#core.transport.send(message.call, signals, timeLeft);
      entry.resolve(resultsOf(message, data, 1)[0]);
    } catch (error) {
      entry.reject(error);
    }
  }

  async #sendBatch(first: Entry, entries: readonly Entry[]): Promise<void> {
    const timeLeft = this.#timeLeft(first);
    // The process was paused. Later calls may have time left.
    if (timeLeft <= 0) return this.#repeatAlone(entries);

    const batch = { callers: entries.length, aborter: new AbortController() };
    const items = entries.map(({ message }) => message.item);
    const call = batchCall(first.message.path, items);
    for (const entry of entries) entry.batch = batch;

    try {
      const { data } = await this.#core.transport.send(call, [batch.aborter.signal], timeLeft);
      const results = resultsOf(first.message, data, entries.length);
      entries.forEach((entry, index) => {
        end(entry);
        entry.resolve(results[index]);
      });
    } catch (error) {
      // A later rejection does not keep an attempt that is still in transit from being applied.
      if (isRejection(error) && !call.mayHaveApplied) return this.#repeatAlone(entries);
      for (const entry of entries) {
        end(entry);
        entry.reject(error);
      }
    }
  }

  /** Keeps the order of the calls, but only for a quarter of the timeout, so that the last ones still have time. */
  async #repeatAlone(entries: readonly Entry[]): Promise<void> {
    for (const entry of entries) entry.batch = undefined;
    for (const entry of entries) {
      if (entry.hasEnded) continue;
      const sending = this.#sendAlone(entry);
      const patience = Math.min(this.#patience, entry.started + this.#timeout / 4 - now());
      if (patience > 0) await settlesWithin(sending, patience);
    }
  }

  #timeLeft({ started }: Entry): number {
    return started + this.#timeout - now();
  }
}

/** Stops following the signals of a call that has its outcome, or whose own request follows them. */
function end(entry: Entry): void {
  entry.hasEnded = true;
  entry.stopListening();
}

/** Returns an upper bound for the bytes that an item adds to a batch. */
function sizeOf(item: string): number {
  return (/[^ -~]/.test(item) ? 3 : 1) * item.length + 1;
}

function resultsOf<T>({ split }: Combinable<T>, data: unknown, count: number): readonly T[] {
  const results = data ? split(data, count) : [];
  if (results.length === count) return results;
  throw new ProtocolError(`the response does not have a result for each of ${count} messages`, 'unknown');
}

/** Returns whether a batch was refused, as opposed to an outage that has used up its time. */
function isRejection(error: unknown): boolean {
  if (!(error instanceof CoracleError) || error.effect !== 'none' || error instanceof UnreachableError) return false;
  return !(isProblem(error) && ['same_request', 'other_node'].includes(error.retry));
}
