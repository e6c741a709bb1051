/** The errors that the client throws. All of them extend {@link CoracleError}. */

import type { ErrorCode } from './generated/codes.js';
import type { Blocker } from './generated/types.js';

/** Whether a failed call may have changed the cluster: `none` means that it did not and never will. */
export type Effect = 'none' | 'unknown';

/** Why a session, claim or delivery ended. */
export type LossReason =
  /** The cluster reported that the session has ended. */
  | 'expired'
  /** No renewal succeeded before the validity ran out. */
  | 'timeout'
  /** Like `timeout`, but renewals could not be sent because the event loop did not run. */
  | 'event_loop_blocked'
  /** The claim was broken or transferred, or the message went to another receiver. */
  | 'revoked'
  /** Renewals were rejected with 401 until the validity ran out. */
  | 'unauthenticated'
  /** Renewals were rejected with 403 until the validity ran out. */
  | 'forbidden'
  /** This process released the claim. */
  | 'released'
  /** This process closed the session, the worker or the client. */
  | 'closed';

/** A loss, with an explanation for people. */
export interface Loss {
  readonly reason: LossReason;
  readonly detail: string;
}

/** An error response of the server, with the field names of the HTTP API. */
export interface ProblemDocument {
  readonly code: ErrorCode;
  readonly status: number;
  readonly retry: string;
  readonly detail: string;
  readonly [field: string]: unknown;
}

/** @internal */
export const UPGRADE_ADVICE = 'if the server is older than this library, upgrade the server';
const UNKNOWN_TO_SERVER: readonly ErrorCode[] = ['unknown_parameter', 'route_not_found'];

/** The base class of all errors of the client. */
export class CoracleError extends Error {
  override name = 'CoracleError';
  /** Whether the call may have been applied. It covers all attempts of the call. */
  readonly effect: Effect;

  constructor(message: string, effect: Effect = 'none', options?: ErrorOptions) {
    super(effect === 'unknown' ? `${message} (the call may have been applied)` : message, options);
    this.effect = effect;
  }
}

/** The server rejected the call. */
export class ProblemError extends CoracleError {
  override name = 'ProblemError';
  readonly code: ErrorCode;
  readonly status: number;
  /** The server's advice: `never`, `same_request`, `other_node`, `after_reread` or `after_change`. */
  readonly retry: string;
  readonly detail: string;
  /** The whole error response, including the fields that are specific to its code. */
  readonly problem: ProblemDocument;

  constructor(problem: ProblemDocument, effect: Effect = 'none') {
    const message = `${problem.code}: ${problem.detail}`;
    const isUnknown = UNKNOWN_TO_SERVER.includes(problem.code) || message.includes('unknown field');
    super(isUnknown ? `${message}; ${UPGRADE_ADVICE}` : message, effect);
    this.code = problem.code;
    this.status = problem.status;
    this.retry = problem.retry;
    this.detail = problem.detail;
    this.problem = problem;
  }
}

/** No node responded before the call's timeout. */
export class UnreachableError extends CoracleError {
  override name = 'UnreachableError';
}

/** A lock, permit, leadership or barrier was not obtained within `wait`. */
export class NotAcquiredError extends CoracleError {
  override name = 'NotAcquiredError';
  /** The holders and earlier waiters that were in the way. */
  readonly blockers: readonly Blocker[];
  /** The last position in the wait queue, if the call waited. */
  readonly position: number | undefined;

  constructor(message: string, state: { blockers?: Blocker[]; position?: number }, options?: ErrorOptions) {
    super(message, 'none', options);
    this.blockers = state.blockers ?? [];
    this.position = state.position;
  }
}

/** A lock, permit, leadership or delivery is no longer held. Stop the work that it protected. */
export class ClaimLostError extends CoracleError {
  override name = 'ClaimLostError';
  /** What was lost, such as `locks/deploy`. */
  readonly claim: string;
  readonly reason: LossReason;

  constructor(claim: string, loss: Loss, options?: ErrorOptions) {
    super(`${claim} is no longer held: ${loss.detail}`, 'none', options);
    this.claim = claim;
    this.reason = loss.reason;
  }
}

/** A session has ended, together with everything that was attached to it. */
export class SessionLostError extends CoracleError {
  override name = 'SessionLostError';
  readonly session: string;
  readonly reason: LossReason;

  constructor(session: string, loss: Loss) {
    super(`session ${session} has ended: ${loss.detail}`);
    this.session = session;
    this.reason = loss.reason;
  }
}

/** An argument or setting is invalid. Nothing was sent. */
export class InvalidError extends CoracleError {
  override name = 'InvalidError';
}

/** The TLS handshake failed with every endpoint, or a certificate or key cannot be used. */
export class TlsError extends CoracleError {
  override name = 'TlsError';
}

/** The response is not what a Coracle node sends, for example a redirect or an HTML page. */
export class ProtocolError extends CoracleError {
  override name = 'ProtocolError';
}

/** The client, or the object that was used, is closed. */
export class ClosedError extends CoracleError {
  override name = 'ClosedError';
}

/** The call's `signal` was aborted. As in Node's own APIs, `cause` is the signal's reason. */
export class AbortError extends CoracleError {
  override name = 'AbortError';
}

/** Returns whether `error` is an error response, and has one of `codes` if any are given. */
export function isProblem(error: unknown, ...codes: ErrorCode[]): error is ProblemError {
  return error instanceof ProblemError && (codes.length === 0 || codes.includes(error.code));
}

/** Returns whether repeating a call cannot help until a person changes the program or its permissions. */
export function isPermanent(error: unknown): boolean {
  if (error instanceof ProblemError) return [400, 401, 403, 404].includes(error.status);
  return !(error instanceof UnreachableError || error instanceof ProtocolError);
}

/** Returns whether a new call can succeed once the cluster has recovered. */
export function isTemporary(error: unknown): boolean {
  if (!isProblem(error)) return error instanceof UnreachableError;
  const codes = ['quota_exceeded', 'disk_full', 'epoch_changed', 'idempotency_key_expired', 'reply_forgotten'];
  return ['same_request', 'other_node'].includes(error.retry) || codes.includes(error.code);
}

export function isUnauthenticated(error: unknown): boolean {
  return isProblem(error) && error.status === 401;
}

/** Returns the loss if `error` ends a registration or membership for good. A 401 does not if the credentials `areReplaceable`. */
export function rejectionLoss(
  error: unknown,
  { areReplaceable }: { readonly areReplaceable: boolean },
): Loss | undefined {
  if (!isProblem(error) || !isPermanent(error)) return undefined;
  if (error.status === 401) return areReplaceable ? undefined : { reason: 'unauthenticated', detail: error.message };
  return { reason: error.status === 403 ? 'forbidden' : 'revoked', detail: error.message };
}

/** Unlike `instanceof`, this recognizes Node's own errors inside a sandbox such as Jest's. */
export function isError(value: unknown): value is Error {
  return value instanceof Error || Object.prototype.toString.call(value) === '[object Error]';
}

export function messageOf(error: unknown): string {
  try {
    // Some libraries replace the message of an error with an object.
    const message = isError(error) ? error.message || error.name : error;
    return String(message);
  } catch {
    return 'an error that cannot be converted to text';
  }
}
