/** Runs a handler for each message of a queue or subscription, and outlasts outages of the cluster. */

import { platform } from '#platform';
import { abortable, isAborted, throwIfAborted, unwrapSessionLoss } from '../abort.js';
import { callable, checkOptions, integer } from '../arguments.js';
import { Alarm, inForeground, now, settlesWithin, sleep } from '../clock.js';
import { CALL } from '../core.js';
import { milliseconds, timeLimit } from '../duration.js';
import type { Duration } from '../duration.js';
import { SessionLostError, UnreachableError, isProblem, messageOf } from '../errors.js';
import type { Loss } from '../errors.js';
import { warn } from '../log.js';
import { leaseOf } from '../session/session.js';
import { Backoff } from '../transport/backoff.js';
import type { Call, Reply } from '../transport/call.js';
import { Acks } from './acks.js';
import type { Delivery, Message } from './delivery.js';
import type { Inbox, InboxOptions, Receive } from './inbox.js';
import { MAX_BATCH } from './renewals.js';
import { WorkerWait } from './worker-wait.js';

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
/** How long a shutdown waits for the handlers that it has aborted, and for acks and nacks. */
const ABORT_TIMEOUT = 5000;
/** How long a shutdown waits for the cluster to withdraw the last receive, which then continues in the background. */
const WITHDRAWAL_TIMEOUT = 2000;
/** How long acknowledgements wait for the handlers that have just received a message to start. */
const START_PATIENCE = 10;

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

  // Closing the client waits until the worker has withdrawn its receive.
  await inForeground(inbox.core.track(new Worker(inbox, handler, options).run()));
}

class Worker<M extends Message> {
  readonly #inbox: Inbox<M>;
  readonly #handler: Handler<M>;
  readonly #options: WorkOptions<M>;
  readonly #timeLimit: number;
  readonly #running = new Map<Delivery<M>, Promise<void>>();
  /** The running jobs whose handler has started, and has not ended. */
  readonly #handling = new Set<Delivery<M>>();
  readonly #wait: WorkerWait<M>;
  readonly #acks: Acks;
  readonly #stopping = new AbortController();
  /** How many more deliveries the worker may take. */
  #free = 0;
  #onFreeSlot: (() => void) | undefined;
  /** How many handlers are waiting for their turn. */
  #unstarted = 0;
  #lastReceive: Promise<void> | undefined;

  constructor(inbox: Inbox<M>, handler: Handler<M>, options: WorkOptions<M>) {
    this.#inbox = inbox;
    this.#handler = handler;
    this.#options = options;
    this.#timeLimit = timeLimit(options.timeLimit ?? Infinity, 'timeLimit');
    this.#wait = new WorkerWait(inbox, options);
    const { core, path } = inbox;
    const request = (call: Call): Promise<Reply> =>
      core.transport.send(core.prepare(call, {}), [core.transport.closed]);
    this.#acks = new Acks(`${path}/ack`, request, this.#stopping.signal, (count) => this.#release(count));
  }

  async run(): Promise<void> {
    const { signal, concurrency = 1, gracePeriod = '10s' } = this.#options;
    const grace = milliseconds(gracePeriod, 'gracePeriod');
    this.#free = integer(concurrency, 'concurrency', 1);
    try {
      await this.#receive();
    } catch (error) {
      if (!signal?.aborted) throw unwrapSessionLoss(error);
    } finally {
      const stopHurrying = this.#inbox.core.transport.hurry();
      await this.#shutDown(grace).finally(stopHurrying);
    }
  }

  async #shutDown(grace: number): Promise<void> {
    const { core, path } = this.#inbox;
    this.#stopping.abort();
    this.#acks.release();
    const finished = this.#finished();
    // Closing the session can end the open deliveries. Until they are settled, its receive requeues what it gets.
    const closed = core.track(finished.then(() => this.#withdraw()));
    await settlesWithin(abortable(finished, [core.closing]), grace);

    const deadline = now() + ABORT_TIMEOUT;
    for (const job of this.#running.keys()) job.state.interrupt(SHUTDOWN);
    if (await settlesWithin(finished, ABORT_TIMEOUT)) await settlesWithin(closed, WITHDRAWAL_TIMEOUT);
    this.#wait.stopListening();
    await settlesWithin(this.#settled(), Math.max(deadline - now(), 0));

    const left = this.#running.size;
    if (left > 0) {
      warn(`the worker for ${path} has ended before ${left} of its jobs were settled, so they may be delivered again`);
    }
  }

  /** Waits for the last receive, and then for the jobs that only lack their ack or nack. */
  async #settled(): Promise<void> {
    await this.#lastReceive?.catch(() => undefined);
    const settling = [...this.#running].filter(([job]) => !this.#handling.has(job));
    await Promise.all(settling.map(([, settled]) => settled));
  }

  async #withdraw(): Promise<void> {
    await this.#wait.close();
    await this.#lastReceive?.catch(() => undefined);
    await this.#finished();
  }

  async #finished(): Promise<void> {
    while (this.#running.size > 0 && !this.#inbox.core.transport.closed.aborted) {
      await Promise.all(this.#running.values());
    }
  }

  async #receive(): Promise<never> {
    const { signal, session } = this.#options;
    const signals = [this.#inbox.core.closing, signal, session === undefined ? undefined : leaseOf(session).signal];
    const backoff = new Backoff();
    let receive: Receive | undefined;
    for (;;) {
      throwIfAborted(signals);
      if (this.#acks.areHeld && this.#wait.canExchange) {
        this.#lastReceive = this.#wait.exchange(this.#acks, this.#free).then((jobs) => this.#start(jobs));
        await abortable(this.#lastReceive, signals);
        continue;
      }
      if (this.#free > 0 || this.#acks.areHeld) this.#acks.release();
      if (this.#free <= 0) {
        await abortable(new Promise<void>((resolve) => (this.#onFreeSlot = resolve)), signals);
        continue;
      }

      try {
        receive ??= await this.#wait.prepare(Math.min(this.#free, MAX_BATCH));
        const started = this.#receiveAndStart(receive);
        this.#lastReceive = started;
        await (receive.own ? abortable(started, signals) : started);
        receive = undefined;
        backoff.reset();
      } catch (error) {
        if (isAborted(signals) || isProblem(error, 'subscription_forwards')) throw error;
        if (this.#wait.adaptsTo(error)) {
          receive = undefined;
          continue;
        }
        // The session has logged its loss, and the next receive has a new one.
        const isReplaced = session === undefined && error instanceof SessionLostError;
        if (!isReplaced && this.#inbox.core.transport.isFinal(error)) throw error;
        // After an outage, the same request recovers the messages of a response that was lost.
        const isOutage = error instanceof UnreachableError || (isProblem(error) && error.status >= 500);
        if (!isOutage) receive = undefined;
        if (!isReplaced) this.#report(error);
        await sleep(backoff.next(100), signals);
      }
    }
  }

  async #receiveAndStart(receive: Receive): Promise<void> {
    let jobs = await this.#inbox.send(receive, this.#options);
    // During a shutdown, a kept position without a receive would delay the next message.
    while (jobs.length === 0 && this.#stopping.signal.aborted && receive.own && 'queue' in this.#inbox.origin) {
      jobs = await this.#wait.repeat(receive);
    }
    await this.#start(jobs);
  }

  async #start(jobs: readonly Delivery<M>[]): Promise<void> {
    if (jobs.length > 0 && !this.#stopping.signal.aborted) this.#acks.hold();
    else this.#acks.release();

    this.#free -= jobs.length;
    this.#unstarted += jobs.length;
    for (const job of jobs) this.#running.set(job, job.state.handleWith(this.#process(job)));

    // In a backlog, the handlers that return at once then share the next request.
    const hasBacklog = this.#free <= 0 || jobs.length === MAX_BATCH;
    const end = now() + START_PATIENCE;
    while (hasBacklog && this.#unstarted > 0 && now() < end) await platform.nextTurn();
  }

  #release(slots: number): void {
    this.#free += slots;
    this.#onFreeSlot?.();
  }

  async #process(job: Delivery<M>): Promise<void> {
    const { state } = job;
    const { core } = this.#inbox;
    const limit = new Alarm(() => this.#exceed(job));
    // An acknowledgement frees the slot itself, together with those of its batch.
    const slot = { isHeld: true };

    try {
      await core.turns.take();
      this.#unstarted--;
      if (this.#stopping.signal.aborted || this.#options.signal?.aborted) state.interrupt(SHUTDOWN);
      job.check();
      if (this.#timeLimit < Infinity) limit.set(now() + this.#timeLimit);

      try {
        await this.#handle(job);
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
      await state.settleBy('ack', (receipt) => {
        slot.isHeld = false;
        return this.#acks.send(receipt);
      });
    } catch (error) {
      const isShutdown = (error as Partial<Loss>).reason === 'closed' || core.closing.aborted;
      if (isShutdown && !state.isOverdue) await state.giveBack(SHUTDOWN);
      else this.#report(error, job);
      if (state.isOverdue) await this.#requeue(job, error).catch((failure: unknown) => this.#report(failure, job));
    } finally {
      this.#running.delete(job);
      if (slot.isHeld) this.#release(1);
    }
  }

  async #handle(job: Delivery<M>): Promise<void> {
    this.#handling.add(job);
    try {
      await this.#handler(job);
    } finally {
      this.#handling.delete(job);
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
    const longest = Math.min(1000 * 2 ** (job.attempt - 1), 60_000);
    const delay = settings?.hasRetry ? undefined : Math.ceil(longest * (1 - Math.random() / 3));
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
