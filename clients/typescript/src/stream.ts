/** Reads an NDJSON stream, and resumes it from its last position on any node when the connection fails. */

import { platform } from '#platform';
import { onAbort, throwIfAborted } from './abort.js';
import type { Signals } from './abort.js';
import { isRecord } from './arguments.js';
import { MAX_DELAY, now, sleep } from './clock.js';
import type { CallOptions, Core } from './core.js';
import { milliseconds } from './duration.js';
import type { Duration } from './duration.js';
import { ProtocolError, UnreachableError, messageOf } from './errors.js';
import type { CoracleError } from './errors.js';
import { misreadsPositions } from './transport/affinity.js';
import type { OpenStream } from './transport/attempt.js';
import { Backoff } from './transport/backoff.js';
import { toError } from './transport/call.js';
import type { Call, Failure } from './transport/call.js';
import { parseObject, problemFailure } from './transport/response.js';
import { withQuery } from './transport/url.js';
import type { Query } from './transport/url.js';
import { decodeValues } from './value.js';

export interface StreamOptions extends CallOptions {
  /** How often the server confirms that it is alive. After 2.5 silent intervals the stream fails over. Default: 5 s. */
  heartbeat?: Duration | undefined;
}

/** The connection failed. The stream resumes by itself, and reports a gap if it has missed anything. */
export interface Reconnecting {
  readonly type: 'reconnecting';
  readonly error: CoracleError;
}

export type Frame = Record<string, unknown>;

/** Interprets the frames of one kind of stream, and tracks the position to resume from. */
export interface FrameReader<U> {
  /** Returns the parameters for a new connection. */
  resume(): Query;
  /** Returns whether `resume` can recover from a restore of the cluster. */
  recoverFromRestore(): boolean;
  /** Forgets the position, which is from another cluster. Returns the gap to report, if there was a position. */
  startOver(): U | undefined;
  read(frame: Frame): U | undefined;
}

export interface StreamSource<U> {
  readonly target: string;
  readonly reader: FrameReader<U>;
  /** Whether the process may exit while the stream is open. */
  readonly background?: boolean;
}

const NEWLINE = 10;

function concat(parts: readonly Uint8Array[]): Uint8Array {
  const whole = new Uint8Array(parts.reduce((length, part) => length + part.length, 0));
  let offset = 0;
  for (const part of parts) {
    whole.set(part, offset);
    offset += part.length;
  }
  return whole;
}

/** Yields the lines of one connection, of any length. Returns why it ended. An unfinished line is dropped. */
async function* lines(stream: OpenStream, silence: number): AsyncGenerator<Uint8Array, string> {
  let parts: Uint8Array[] = [];
  let reason: string | undefined;
  const onSilence = (): void => {
    reason = `no data or heartbeat arrived for ${silence} ms`;
    stream.cancel();
  };
  for (;;) {
    const timer = setTimeout(onSilence, Math.min(silence, MAX_DELAY));
    platform.unref(timer);
    const next = await stream.chunks.next().catch((error: unknown) => {
      reason ??= messageOf(error);
    });
    clearTimeout(timer);
    if (!next || next.done) return reason ?? 'the connection was closed';
    let chunk = next.value;
    for (let end; (end = chunk.indexOf(NEWLINE)) >= 0; chunk = chunk.subarray(end + 1)) {
      const line = parts.length > 0 ? concat([...parts, chunk.subarray(0, end)]) : chunk.subarray(0, end);
      parts = [];
      if (line.some((byte) => byte > 32)) yield line;
    }
    if (chunk.length > 0) parts.push(chunk);
  }
}

function interruption(detail: string, action: Failure['action'] = 'fail_over'): Failure {
  return { ok: false, type: 'unreachable', detail, effect: 'none', action };
}

/** Yields the updates of one connection. Returns the failure that ended it. */
async function* updates<U>(
  stream: OpenStream,
  reader: FrameReader<U>,
  silence: number,
  signals: Signals,
  switched: AbortSignal,
): AsyncGenerator<U, Failure> {
  // The connection also closes if the consumer has stopped reading.
  const stopListening = onAbort([...signals, switched], stream.cancel);
  try {
    for (const source = lines(stream, silence); ;) {
      throwIfAborted(signals);
      const line = await source.next();
      throwIfAborted(signals);
      if (switched.aborted) return interruption('the client has switched to another cluster', 'repeat');
      if (line.done) return interruption(`the stream was interrupted: ${line.value}`);
      const frame = parseObject(line.value);
      if (!frame) throw new ProtocolError('the stream contains a line that is not a JSON object: check any proxy');
      const { type, problem } = frame;
      if (type === 'error') return problemFailure(isRecord(problem) ? problem : {});
      if (type === 'lagged') return interruption('the stream was read too slowly', 'repeat');
      if (type === 'bye') return interruption(`the node ended the stream: ${String(frame['reason'])}`);
      if (type === 'snapshot' || type === 'change') decodeValues(frame, 'none');
      const update = reader.read(frame);
      if (update) yield update;
    }
  } finally {
    stopListening();
    stream.cancel();
  }
}

/** Yields a stream's updates until it is cancelled or fails. Only the first connection has a deadline. */
export async function* follow<U>(
  core: Core,
  source: StreamSource<U>,
  options: StreamOptions,
): AsyncGenerator<U | Reconnecting, never> {
  try {
    return yield* connections(core, source, options);
  } catch (error) {
    if (!source.background) core.noteFailure();
    throw error;
  }
}

async function* connections<U>(
  core: Core,
  { target, reader, background }: StreamSource<U>,
  options: StreamOptions,
): AsyncGenerator<U | Reconnecting, never> {
  const { transport } = core;
  const { affinity } = transport;
  const signals = [core.closing, options.signal];
  const heartbeat = Math.ceil(milliseconds(options.heartbeat ?? '5s', 'heartbeat'));
  const silence = Math.max(heartbeat * 2.5, 1000);
  const backoff = new Backoff();
  const headers = { accept: 'application/x-ndjson' };
  let deadline = now() + core.timeoutOf(options);
  let hasConnected = false;
  // The cluster to which the position refers.
  let source = affinity.header;
  for (let failures = 1; ; failures++) {
    if (misreadsPositions(affinity.header, source)) {
      source = affinity.header;
      const gap = reader.startOver();
      if (gap) yield gap;
      continue;
    }
    const query = { watch: true, heartbeat: `${heartbeat}ms`, ...reader.resume() };
    const call: Call = { method: 'GET', target: withQuery(target, query), headers, stream: true, background };
    const route = transport.endpoints.current;
    const timeout = Math.max(Math.min(transport.attemptTimeout, deadline - now()), 1);
    const outcome = await transport.attempt(core.prepare(call, options), { route, timeout, signals });
    if (misreadsPositions(affinity.header, source)) {
      if (outcome.ok) (outcome.data as OpenStream | undefined)?.cancel();
      continue;
    }
    let failure: Failure;
    let isFinal: boolean;
    if (outcome.ok) {
      if (!outcome.data) throw new ProtocolError(`the stream has status ${outcome.status} and no body`);
      [hasConnected, deadline, source] = [true, Infinity, affinity.header];
      failure = yield* updates(outcome.data as OpenStream, reader, silence, signals, affinity.switched);
      if (now() - outcome.sent > 1000) backoff.reset();
      // A token can expire during a stream. The next connection shows whether another one is accepted.
      isFinal = failure.action === 'stop' && failure.problem?.status !== 401;
    } else {
      failure = outcome;
      // Once a stream has worked, only the cluster can end it. It may still count the old connection to a limit.
      const isRotating = failure.problem?.status === 401 && transport.rejections.mayPass;
      const isPassing = isRotating || (hasConnected && (!failure.problem || failure.problem.code === 'limit_reached'));
      const isMisconfigured = failure.type === 'tls' && failures >= transport.endpointCount;
      isFinal = !isPassing && (failure.action === 'stop' || isMisconfigured);
    }
    if (failure.problem?.code === 'epoch_changed' && reader.recoverFromRestore()) continue;
    const delay = backoff.next(failure.retryAfter);
    if (isFinal || now() + delay >= deadline) throw toError(failure, 'none');
    if (failure.action === 'fail_over') transport.endpoints.failOver(route);
    if (hasConnected) yield { type: 'reconnecting', error: new UnreachableError(failure.detail) };
    await sleep(delay, signals, background);
  }
}
