/** The entry point of the library. */

import { changes, history, watchSummary } from './activity.js';
import type { ChangesOptions, ChangesUpdate, HistoryEvent, HistoryOptions, SummaryUpdate } from './activity.js';
import { checkOptions } from './arguments.js';
import { Barrier } from './barrier.js';
import { DEFAULT_TTL } from './claim/request.js';
import type { ClientOptions } from './config.js';
import { Core } from './core.js';
import type { ReadOptions } from './core.js';
import { Counter } from './counter.js';
import { milliseconds } from './duration.js';
import type { Duration } from './duration.js';
import { Election } from './election.js';
import { Fence } from './fence.js';
import { Api } from './generated/api.js';
import type * as api from './generated/types.js';
import { Group } from './group.js';
import { Kv } from './kv.js';
import { Latch } from './latch.js';
import { Lock, Locks } from './lock.js';
import type { LockName } from './lock.js';
import { Queue } from './queue/queue.js';
import { RateLimit } from './rate.js';
import type { RateOptions } from './rate.js';
import { Schedule } from './schedule.js';
import { Semaphore } from './semaphore.js';
import { Service } from './service/service.js';
import { openSession } from './session/session.js';
import type { Session, SessionOptions } from './session/session.js';
import type { StreamOptions } from './stream.js';
import { Topic } from './topic.js';
import { Txn } from './txn.js';

/**
 * A client of one cluster. Create one per process, and share it. It connects on first use, retries and fails
 * over by itself, and keeps the process alive only while something is awaited.
 */
export class Coracle implements AsyncDisposable {
  /** The base URLs of the nodes. */
  readonly endpoints: readonly string[];
  readonly kv: Kv;
  /** One plain call for each operation of the HTTP API, including the administrative ones. */
  readonly api: Api;
  readonly #core: Core;

  constructor(options: ClientOptions = {}) {
    this.#core = new Core(options);
    this.endpoints = [...this.#core.endpoints];
    this.kv = new Kv(this.#core);
    this.api = new Api(this.#core);
  }

  txn(): Txn {
    return new Txn(this.#core);
  }

  /** Opens a session, and renews it until it is closed. `signal` cancels only this call. */
  session(ttl: Duration = DEFAULT_TTL, options: SessionOptions = {}): Promise<Session> {
    return openSession(this.#core, ttl, options);
  }

  lock(name: string): Lock {
    return new Lock(this.#core, name);
  }

  locks(names: readonly LockName[]): Locks {
    return new Locks(this.#core, names);
  }

  semaphore(name: string): Semaphore {
    return new Semaphore(this.#core, name);
  }

  election(name: string): Election {
    return new Election(this.#core, name);
  }

  fence(name: string): Fence {
    return new Fence(this.#core, name);
  }

  queue(name: string): Queue {
    return new Queue(this.#core, name);
  }

  topic(name: string): Topic {
    return new Topic(this.#core, name);
  }

  service(name: string): Service {
    return new Service(this.#core, name);
  }

  barrier(name: string): Barrier {
    return new Barrier(this.#core, name);
  }

  latch(name: string): Latch {
    return new Latch(this.#core, name);
  }

  counter(name: string): Counter {
    return new Counter(this.#core, name);
  }

  group(name: string): Group {
    return new Group(this.#core, name);
  }

  /** Returns a rate limit that refills at a `rate` such as `'100/1m'`. */
  rate(name: string, rate: string, options: RateOptions = {}): RateLimit {
    return new RateLimit(this.#core, name, rate, options);
  }

  schedule(name: string): Schedule {
    return new Schedule(this.#core, name);
  }

  /** Returns the cluster's health, its object counts, and what needs attention. */
  summary(options: ReadOptions = {}): Promise<api.Summary> {
    return this.#core.read('/v1/summary', options);
  }

  /** Streams a summary about every 2 s. */
  watchSummary(options: StreamOptions = {}): AsyncGenerator<SummaryUpdate, never> {
    return watchSummary(this.#core, options);
  }

  /** Streams the names of the objects that change. It connects on the first read, and resumes like a watch. */
  changes(options: ChangesOptions = {}): AsyncGenerator<ChangesUpdate, never> {
    return changes(this.#core, options);
  }

  /** Yields past events, newest first. It reads pages as needed. */
  history(options: HistoryOptions = {}): AsyncGenerator<HistoryEvent, void> {
    return history(this.#core, options);
  }

  /**
   * Ends all calls, releases all claims, requeues open deliveries, deregisters instances and closes the
   * connections. The block of a `run` is aborted, and its claim is released only once the block has ended.
   * Whatever has not been released after `timeout` (5 s by default) expires with its TTL.
   */
  async close(options: { timeout?: Duration | undefined } = {}): Promise<void> {
    checkOptions(options, ['timeout']);
    await this.#core.close(milliseconds(options.timeout ?? '5s', 'timeout'));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
