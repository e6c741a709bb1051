/** Runs a handler for each message of a queue or subscription, and outlasts outages of the cluster. */

import { abortable, isAborted, throwIfAborted, unwrapSessionLoss } from '../abort.js';
import { callable, checkOptions, integer } from '../arguments.js';
import { Alarm, inForeground, now, settlesWithin, sleep } from '../clock.js';
import { CALL } from '../core.js';
import { milliseconds, timeLimit } from '../duration.js';
import type { Duration } from '../duration.js';
import { UnreachableError, isProblem, messageOf } from '../errors.js';
import type { Loss } from '../errors.js';
import { warn } from '../log.js';
import { leaseOf } from '../session/session.js';
import { Backoff } from '../transport/backoff.js';
import type { Delivery, Message } from './delivery.js';
import { RECEIVE_STEP } from './inbox.js';
import type { Inbox, InboxOptions, Receive } from './inbox.js';
import { MAX_BATCH } from './renewals.js';

/** Processes one message. Returning acknowledges it, and throwing requeues it. */
export type Handler<M extends Message> = (job: Delivery<M>) => unknown;

export interface WorkOptions<M extends Message> extends InboxOptions {
  /** Starts the shutdown. `work` resolves when it is complete. */
  signal?: AbortSignal | undefined;
  /** How many handlers may run at once. Default: 1. */
  concurrency?: number | undefined;
  /** How long a shutdown waits for handlers, before it aborts their signals. Default: 10 s. */
  gracePeriod?: Duration | undefined;
  /**
   * How long one handler may run. Then its signal aborts and its delivery is no longer renewed, which counts as a
   * failure. A handler that keeps running still occupies its slot. Default: no limit.
   */
  timeLimit?: Duration | undefined;
  /** Called for each error that the worker survives, with the job if there is one. Default: `console.error`. */
  onError?: ((error: unknown, job: Delivery<M> | undefined) => void) | undefined;
}

const SHUTDOWN: Loss = { reason: 'closed', detail: 'the worker was shut down' };
/** How long a shutdown waits for aborted handlers, and for the cluster to take their messages back. */
const STOP_TIMEOUT = 5000;

function logError(error: unknown): void {
  console.error('coracle: a worker continues after an error:', error);
}

export async function work<M extends Message>(
  inbox: Inbox<M>,
  handler: Handler<M>,
  options: WorkOptions<M>,
): Promise<void> {
  checkOptions(options, [
    ...CALL,
    'visibility',
    'owner',
    'session',
    'onGap',
    'concurrency',
    'gracePeriod',
    'timeLimit',
    'onError',
  ]);
  callable(handler, 'the handler');
  for (const name of ['onError', 'onGap'] as const) if (options[name] !== undefined) callable(options[name], name);
  await inForeground(new Worker(inbox, handler, options).run());
}

class Worker<M extends Message> {
  readonly #inbox: Inbox<M>;
  readonly #handler: Handler<M>;
  readonly #options: WorkOptions<M>;
  readonly #timeLimit: number;
  readonly #running = new Map<Delivery<M>, Promise<void>>();
  #onFreeSlot: (() => void) | undefined;

  constructor(inbox: Inbox<M>, handler: Handler<M>, options: WorkOptions<M>) {
    this.#inbox = inbox;
    this.#handler = handler;
    this.#options = options;
    this.#timeLimit = timeLimit(options.timeLimit ?? Infinity, 'timeLimit');
  }

  async run(): Promise<void> {
    const { signal, concurrency = 1, gracePeriod = '10s' } = this.#options;
    const grace = milliseconds(gracePeriod, 'gracePeriod');
    integer(concurrency, 'concurrency', 1);
    try {
      await this.#receive(concurrency);
    } catch (error) {
      if (!signal?.aborted) throw unwrapSessionLoss(error);
    } finally {
      const finished = Promise.all(this.#running.values());
      await settlesWithin(abortable(finished, [this.#inbox.core.closing]), grace);
      for (const job of this.#running.keys()) job.state.interrupt(SHUTDOWN);
      await settlesWithin(finished, STOP_TIMEOUT);
    }
  }

  async #receive(concurrency: number): Promise<never> {
    const { signal, session } = this.#options;
    const signals = [this.#inbox.core.closing, signal, session === undefined ? undefined : leaseOf(session).signal];
    const backoff = new Backoff();
    let receive: Receive | undefined;
    for (;;) {
      throwIfAborted(signals);
      const max = Math.min(concurrency - this.#running.size, MAX_BATCH);
      if (max === 0) {
        await abortable(new Promise<void>((resolve) => (this.#onFreeSlot = resolve)), signals);
        continue;
      }
      try {
        receive ??= await this.#inbox.prepare(RECEIVE_STEP, { ...this.#options, max });
        const jobs = await this.#inbox.send(receive, this.#options);
        receive = undefined;
        backoff.reset();
        for (const job of jobs) this.#running.set(job, job.state.handleWith(this.#process(job)));
      } catch (error) {
        if (isAborted(signals) || this.#inbox.core.transport.isFinal(error)) throw error;
        // After an outage, the same request recovers the messages of a response that was lost.
        const isOutage = error instanceof UnreachableError || (isProblem(error) && error.status >= 500);
        if (!isOutage) receive = undefined;
        this.#report(error);
        await sleep(backoff.next(100), signals);
      }
    }
  }

  async #process(job: Delivery<M>): Promise<void> {
    const { state } = job;
    const { core } = this.#inbox;
    const limit = new Alarm(() => this.#exceed(job));
    try {
      await core.turns.take();
      if (this.#options.signal?.aborted) state.interrupt(SHUTDOWN);
      job.check();
      if (this.#timeLimit < Infinity) limit.set(now() + this.#timeLimit);
      try {
        await this.#handler(job);
      } catch (error) {
        limit.clear();
        if (!state.isSettled) job.check();
        this.#report(error, job);
        if (!state.isSettled) await this.#requeue(job, error, job.signal);
      }
      limit.clear();
      if (state.isSettled) return;
      // A handler that has seen its abort may have returned early, so its message must not be acknowledged.
      if (state.mayHaveStoppedEarly) job.check();
      await job.ack();
    } catch (error) {
      const isShutdown = (error as Partial<Loss>).reason === 'closed' || core.closing.aborted;
      if (isShutdown && !state.isOverdue) await state.giveBack(SHUTDOWN);
      else this.#report(error, job);
      if (state.isOverdue) await this.#requeue(job, error).catch((failure: unknown) => this.#report(failure, job));
    } finally {
      this.#running.delete(job);
      this.#onFreeSlot?.();
    }
  }

  #exceed({ state }: Delivery<M>): void {
    if (state.isSettled) return;
    const detail = `its handler exceeded the time limit of ${this.#timeLimit} ms`;
    warn(`a message of ${state.source} is no longer renewed: ${detail}`);
    state.exceed({ reason: 'timeout', detail });
  }

  async #requeue(job: Delivery<M>, error: unknown, signal?: AbortSignal): Promise<void> {
    if (isOutOfSpace(error)) return job.nack({ reason: messageOf(error), delay: 5000, count: false });
    const settings = await this.#inbox.settings({ signal }, true).catch(() => undefined);
    // Without a delay, a message that keeps failing would use up all its deliveries at once.
    const delay = settings?.hasRetry ? undefined : Math.min(1000 * 2 ** (job.attempt - 1), 60_000);
    await job.nack({ reason: messageOf(error), delay });
  }

  #report(error: unknown, job?: Delivery<M>): void {
    try {
      (this.#options.onError ?? logError)(error, job);
    } catch (failure) {
      logError(failure);
    }
  }
}

/** Returns whether a full quota or disk caused `error`, which is not the message's fault. */
function isOutOfSpace(error: unknown): boolean {
  const causes = new Set([error]);
  for (const cause of causes) {
    if (cause instanceof Error) causes.add(cause.cause);
    if (cause instanceof AggregateError) for (const member of cause.errors) causes.add(member);
    if (isProblem(cause, 'quota_exceeded', 'disk_full')) return true;
  }
  return false;
}
