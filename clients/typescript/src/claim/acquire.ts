/** Waits for a lock, permits or leadership, and leaves nothing behind if that fails. */

import { throwIfAborted } from '../abort.js';
import { callable } from '../arguments.js';
import { now, sleep } from '../clock.js';
import type { Core } from '../core.js';
import { milliseconds } from '../duration.js';
import { NotAcquiredError, ProtocolError, SessionLostError, isProblem, isTemporary, messageOf } from '../errors.js';
import type { ProblemError } from '../errors.js';
import type * as api from '../generated/types.js';
import { warn } from '../log.js';
import { Backoff } from '../transport/backoff.js';
import { revisionOf } from '../transport/call.js';
import type { Call, Reply } from '../transport/call.js';
import { segment, withQuery } from '../transport/url.js';
import type { Grant, Held } from './held.js';
import { ClaimRequest, waitStep } from './request.js';
import type { ClaimOptions } from './request.js';

/** The work to do while a claim is held. Pass the claim's `signal` to everything that can be cancelled. */
export type Block<H, T> = (held: H) => T | PromiseLike<T>;

export interface ClaimTarget<H extends Held> {
  readonly family: 'locks' | 'semaphores' | 'elections';
  readonly names: readonly string[];
  /** The request for the claim, without its session and wait. */
  readonly call: Call;
  /** Returns headers that can change between the steps of a wait. */
  readonly headers?: (session?: string) => Call['headers'];
  create(request: ClaimRequest, grant: Grant): H;
}

interface Response {
  token?: number;
  items?: { token?: number }[];
  position?: number;
  blockers?: api.Blocker[];
}

export function acquire<H extends Held>(core: Core, target: ClaimTarget<H>, options: ClaimOptions): Promise<H> {
  // A leader that has lost its term in an outage campaigns again before it can open a session.
  let hasStarted = target.family === 'elections' && core.transport.affinity.header !== undefined;

  const verb = target.family === 'elections' ? 'resign' : 'release';
  const paths = target.names.map((name) => `/v1/${target.family}/${segment(name)}/${verb}`);

  const complete = async (request: ClaimRequest, granted: () => Grant | Promise<Grant>): Promise<H> => {
    hasStarted = true;
    let grant: Grant | undefined;
    try {
      grant = await granted();
      // The session may have run out while the grant was on its way.
      throwIfAborted([core.closing, options.signal]);
      request.lease.check();
      return target.create(request, grant);
    } catch (error) {
      await request.withdraw(error, { token: grant?.token });
      throw isBusy(error) ? notAcquired(target, error.problem as Response, error) : error;
    }
  };

  const attempt = async (wait: number): Promise<H> => {
    if (options.session === undefined && target.family !== 'elections') {
      const call = { ...target.call, headers: { ...target.call.headers, ...target.headers?.() } };
      try {
        const { request, reply } = await ClaimRequest.try(core, paths, call, options);
        return await complete(request, () => grantOf(target, reply));
      } catch (error) {
        if (!isBusy(error)) throw error;
        if (wait === 0) throw notAcquired(target, error.problem as Response, error);
      }
    }

    const request = await ClaimRequest.open(core, paths, options);
    return complete(request, () => waitForGrant(request, target, wait, options));
  };

  const claim = async (): Promise<H> => {
    let wait = milliseconds(options.wait ?? 0, 'wait');
    const end = now() + wait;
    for (const backoff = new Backoff(); ; wait = waitStep(end, Infinity)) {
      try {
        return await attempt(wait);
      } catch (error) {
        // A waiter holds nothing, so it can start over with another session.
        const isLost = error instanceof SessionLostError && error.reason !== 'closed';
        const mayPass = isLost || isProblem(error, 'session_expired') || (hasStarted && isTemporary(error));
        if (!mayPass || options.session !== undefined || now() >= end) throw error;
        warn(`the wait for ${target.family}/${target.names.join(', ')} starts over: ${messageOf(error)}`);
      }
      await sleep(waitStep(end, backoff.next()), [core.closing, options.signal]);
    }
  };

  return core.track(claim().catch(core.rethrow));
}

/** Acquires a claim, runs `block`, and releases the claim. */
export async function run<H extends Held, T>(
  claim: () => Promise<H>,
  block: Block<H, T>,
  options: ClaimOptions,
): Promise<T> {
  callable(block, 'the block');
  return (await claim()).run(block, options.signal);
}

async function waitForGrant(
  request: ClaimRequest,
  target: ClaimTarget<Held>,
  wait: number,
  options: ClaimOptions,
): Promise<Grant> {
  const { call } = target;
  const end = now() + wait;
  const path = withQuery(call.target, { keep: wait > 0 || undefined });

  for (;;) {
    const headers = { ...call.headers, ...target.headers?.(request.lease.id) };
    const reply = await request.send<Response | undefined>(
      { ...call, target: path, headers, wait: waitStep(end) },
      options,
    );

    if (reply.status !== 202) return grantOf(target, reply);
    if (now() >= end) throw notAcquired(target, reply.data ?? {});
  }
}

function grantOf({ family, names }: ClaimTarget<Held>, reply: Reply): Grant {
  const granted = reply.data as Response | undefined;
  const token = granted?.token ?? granted?.items?.[0]?.token;
  if (typeof token !== 'number') throw new ProtocolError('the grant has no fencing token', 'unknown');
  return { family, names, token, revision: Math.max(revisionOf(reply) ?? 0, token) };
}

function isBusy(error: unknown): error is ProblemError {
  return isProblem(error, 'lock_held', 'permits_exhausted', 'not_elected');
}

function notAcquired({ family, names }: ClaimTarget<Held>, state: Response, cause?: Error): NotAcquiredError {
  const holder = state.blockers?.[0];
  const blocker = holder ? `: it is blocked by ${holder.owner ?? `session ${holder.session}`}` : '';
  const advice = cause ? 'set wait to wait for it' : 'the wait has timed out';
  const message = `${family}/${names.join(', ')} was not acquired${blocker}; ${advice}`;
  return new NotAcquiredError(message, state, cause && { cause });
}
