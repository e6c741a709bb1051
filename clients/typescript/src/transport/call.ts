/** A call before it is sent, and the two outcomes of an attempt. All three are plain data. */

import { parseDuration } from '../duration.js';
import { InvalidError, ProblemError, ProtocolError, TlsError, UnreachableError } from '../errors.js';
import type { CoracleError, Effect, ProblemDocument } from '../errors.js';
import type { HttpResponse } from '../platform/platform.js';

export interface Call {
  readonly method: 'GET' | 'PUT' | 'POST' | 'DELETE';
  /** The path and query, without `wait`. */
  readonly target: string;
  readonly headers?: Readonly<Record<string, string>> | undefined;
  readonly body?: Uint8Array | string | undefined;
  /** How long the server may wait, in milliseconds. */
  readonly wait?: number | undefined;
  /**
   * `change` is the default for all methods but GET: the call has an idempotency key. A `renewal` is safe to
   * repeat without one. A `read` also has no effect. A call that is sent `once` is not repeated after an
   * attempt with an unknown effect.
   */
  readonly kind?: 'change' | 'renewal' | 'read' | 'once' | undefined;
  /** The idempotency key. The transport generates it if it is missing, so sending the call again is a retry. */
  key?: string | undefined;
  /** The transport sets this once an attempt had an unknown effect, even if a later one is rejected. */
  mayHaveApplied?: boolean | undefined;
  /** Whether the caller prefers an error to a retry, as long as no attempt may have been applied. */
  readonly hasFallback?: boolean | undefined;
  /** Whether the response's body is a stored value. The reply's `data` then has its bytes. */
  readonly raw?: boolean | undefined;
  readonly stream?: boolean | undefined;
  /** Whether the process may exit while the call is in progress. */
  readonly background?: boolean | undefined;
}

export function kindOf(call: Call): NonNullable<Call['kind']> {
  return call.kind ?? (call.method === 'GET' ? 'read' : 'change');
}

/** A response with status 2xx or 304. */
export interface Reply<T = unknown> {
  readonly ok: true;
  readonly status: number;
  readonly headers: HttpResponse['headers'];
  /** The parsed body. It is `undefined` for status 204 and 304. */
  readonly data: T;
  /** When the attempt was sent, on the client's clock. */
  readonly sent: number;
}

export interface Failure {
  readonly ok: false;
  readonly type: 'problem' | 'unreachable' | 'tls' | 'protocol' | 'invalid';
  readonly detail: string;
  readonly effect: Effect;
  /** Whether to give up, repeat the call on the same node, or repeat it on the next one. */
  readonly action: 'stop' | 'repeat' | 'fail_over';
  readonly problem?: ProblemDocument;
  /** The least delay before the next attempt, in milliseconds. */
  readonly retryAfter?: number;
  /** Whether another shared request would fail in the same way. */
  readonly needsOwnRequest?: boolean;
}

export function toError(failure: Failure, effect = failure.effect): CoracleError {
  if (failure.problem) return new ProblemError({ ...failure.problem, effect }, effect);
  if (failure.type === 'protocol') return new ProtocolError(failure.detail, effect);
  if (failure.type === 'tls' && effect === 'none') return new TlsError(failure.detail);
  if (failure.type === 'invalid') return new InvalidError(failure.detail, effect);
  return new UnreachableError(failure.detail, effect);
}

export function header(response: Pick<HttpResponse, 'headers'>, name: string): string | undefined {
  const value = response.headers[name];
  return Array.isArray(value) ? value[0] : value;
}

/** Returns the revision of the state that a response reflects. */
export function revisionOf(reply: Reply): number | undefined {
  const revision = Number(header(reply, 'coracle-revision'));
  return Number.isSafeInteger(revision) ? revision : undefined;
}

/** Returns the earliest time at which the server can have produced the response. Validity counts from it. */
export function respondedAt(reply: Reply): number {
  return reply.sent + (parseDuration(header(reply, 'coracle-waited')) ?? 0);
}
