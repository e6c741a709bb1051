/** Reads an NDJSON stream, and resumes it from its last position on any node when the connection fails. */

import { isAborted, onAbort, throwIfAborted } from './abort.js';
import type { Signals } from './abort.js';
import { isRecord } from './arguments.js';
import { now, sleep } from './clock.js';
import type { CallOptions, Core } from './core.js';
import { milliseconds } from './duration.js';
import type { Duration } from './duration.js';
import { ProtocolError, TlsError, UnreachableError } from './errors.js';
import type { CoracleError } from './errors.js';
import { warn } from './log.js';
import { misreadsPositions } from './transport/affinity.js';
import type { OpenStream } from './transport/attempt.js';
import { Backoff } from './transport/backoff.js';
import { toError } from './transport/call.js';
import type { Call, Failure } from './transport/call.js';
import { Lines, suspectBuffering } from './transport/lines.js';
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
  /** Returns whether `resume` can recover from a restore of the cluster. By default it cannot. */
  recoverFromRestore?(): boolean;
  /** Forgets the position, which is from another cluster. Returns the gap to report, if there was a position. */
  startOver(): U | undefined;
  read(frame: Frame): U | undefined;
}

export interface StreamSource<U> {
  readonly target: string;
  readonly headers?: Record<string, string>;
  readonly reader: FrameReader<U>;
  /** Whether the process may exit while the stream is open. */
  readonly background?: boolean;
}

/** Returns a position from a frame. A stream that guessed one could skip changes. */
export function positionIn(frame: Frame, name: string): number {
  const position = frame[name];
  if (typeof position === 'number') return position;
  throw new ProtocolError(`a ${String(frame['type'])} frame has no ${name}`);
}

/** How long a stream polls before it tries to stream again. Each failed attempt quadruples this. */
const FIRST_POLLING = 2000;
const MAX_POLLING = 60_000;

/** Turns a stream into long polls while a proxy holds back each response until it is complete. */
class Buffering {
  isDetected = false;
  /** Makes room in a response for the parts of a large snapshot. */
  extraFrames = 0;
  /** Whether the consumer knows that the stream has caught up. A failed connection resets it. */
  hasSynced = false;
  /** The number of consecutive attempts to stream that were held back. */
  timesHeldBack = 0;
  #pollsUntil = 0;

  /** A slow response looks the same as a buffering proxy, so polling does not last. */
  startPolling(): void {
    this.#pollsUntil = now() + Math.min(FIRST_POLLING * 4 ** this.timesHeldBack, MAX_POLLING);
    if (++this.timesHeldBack === 2) {
      warn('a stream is held back, so it polls and may fall behind; turn off response buffering in the proxy');
    }
  }

  startResponse(): void {
    this.isDetected = this.extraFrames > 0 || now() < this.#pollsUntil;
  }

  /** The node ends a limited response after `synced` and one more frame. Heartbeats use up the extra frames. */
  query(heartbeat: number): Query {
    if (!this.isDetected) return { heartbeat: `${heartbeat}ms` };
    return { heartbeat: `${this.extraFrames > 0 ? 1000 : heartbeat}ms`, limit: 2 + this.extraFrames };
  }

  /** How long a response may take to use up its extra frames. */
  get extraTime(): number {
    return this.isDetected ? this.extraFrames * 1000 : 0;
  }
}

/** One connection of a stream, from its response's head on. */
interface Connection {
  readonly stream: OpenStream;
  readonly lines: Lines;
  readonly isLimited: boolean;
  /** Aborts when a proxy turns out to buffer the connection. */
  readonly buffered: AbortSignal;
  readonly switched: AbortSignal;
}

function interruption(detail: string, action: Failure['action'] = 'fail_over'): Failure {
  return { ok: false, type: 'unreachable', detail, effect: 'none', action };
}

/** Yields the updates of one connection. Returns the failure that ended it, unless the next one simply continues it. */
async function* updates<U>(
  { stream, lines, isLimited, buffered, switched }: Connection,
  reader: FrameReader<U>,
  buffering: Buffering,
  signals: Signals,
): AsyncGenerator<U, Failure | undefined> {
  // The connection also closes if the consumer has stopped reading.
  const stopListening = onAbort([...signals, switched, buffered], stream.cancel);

  try {
    for (let previous: Frame | undefined; ;) {
      throwIfAborted(signals);
      const line = await lines.next();
      throwIfAborted(signals);
      if (switched.aborted) return interruption('the client has switched to another cluster', 'repeat');
      if (buffered.aborted) return undefined;
      if (!line) return interruption(`the stream was interrupted: ${lines.reason ?? 'the connection was closed'}`);

      const frame = parseObject(line);
      if (!frame) throw new ProtocolError('the stream contains a line that is not a JSON object: check any proxy');
      const { type, problem, reason } = frame;
      if (type === 'error') return problemFailure(isRecord(problem) ? problem : {});
      if (type === 'lagged') return interruption('the stream was read too slowly', 'repeat');
      if (type === 'bye' && isLimited && reason === 'limit') {
        const isInSnapshot = previous?.['type'] === 'snapshot' && previous['more'] === true;
        buffering.extraFrames = isInSnapshot ? 2 * buffering.extraFrames + 2 : 0;
        // Reading the end of the response keeps the connection.
        await lines.next();
        return undefined;
      }
      if (type === 'bye') return interruption(`the node ended the stream: ${String(reason)}`);

      if (type === 'snapshot' || type === 'change') decodeValues(frame, 'none');
      if (!isLimited && (type === 'synced' || type === 'summary')) {
        lines.onBuffered = undefined;
        buffering.timesHeldBack = 0;
      }
      if (type === 'synced') {
        if (buffering.hasSynced) frame['type'] = 'progress';
        buffering.hasSynced = true;
      }

      previous = { type, more: frame['more'] };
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
    // eslint-disable-next-line @typescript-eslint/no-unsafe-never -- The compiler needs a `return`, which is never reached.
    return yield* connections(core, source, options);
  } catch (error) {
    if (!source.background) core.noteFailure();
    throw error;
  }
}

async function* connections<U>(
  core: Core,
  { target, headers: given, reader, background }: StreamSource<U>,
  options: StreamOptions,
): AsyncGenerator<U | Reconnecting, never> {
  const { transport } = core;
  const { affinity } = transport;
  const signals = [core.closing, options.signal];
  const heartbeat = Math.ceil(milliseconds(options.heartbeat ?? '5s', 'heartbeat'));
  const silence = Math.max(heartbeat * 2.5, 1000);

  const backoff = new Backoff();
  const buffering = new Buffering();
  let deadline = now() + core.timeoutOf(options);
  let hasConnected = false;
  // The cluster to which the position refers.
  let source = affinity.header;

  for (let failures = 1; ; failures++) {
    if (misreadsPositions(affinity.header, source)) {
      source = affinity.header;
      buffering.hasSynced = false;
      const gap = reader.startOver();
      if (gap) yield gap;
      continue;
    }

    buffering.startResponse();
    const headers: Record<string, string> = { ...given, accept: 'application/x-ndjson' };
    if (buffering.isDetected) headers['coracle-catch-up'] = 'true';
    const query = { watch: true, ...buffering.query(heartbeat), ...reader.resume() };
    const call: Call = { method: 'GET', target: withQuery(target, query), headers, stream: true, background };
    const prepared = core.prepare(call, options);
    const route = transport.endpoints.current;
    const isLimited = buffering.isDetected;
    const readTimeout = silence + buffering.extraTime;
    const timeout = Math.max(Math.min(transport.attemptTimeout, deadline - now()), 1) + (isLimited ? readTimeout : 0);

    const buffered = new AbortController();
    const onBuffered = (): void => {
      buffering.startPolling();
      buffered.abort();
    };
    const stopSuspecting = isLimited ? undefined : suspectBuffering(route, onBuffered);

    let outcome;
    try {
      outcome = await transport.attempt(prepared, { route, timeout, signals: [...signals, buffered.signal] });
    } catch (error) {
      if (buffered.signal.aborted && !isAborted(signals)) continue;
      throw error;
    } finally {
      stopSuspecting?.();
    }

    if (misreadsPositions(affinity.header, source)) {
      if (outcome.ok) (outcome.data as OpenStream | undefined)?.cancel();
      continue;
    }

    let failure: Failure;
    let isFinal: boolean;
    if (outcome.ok) {
      if (!outcome.data) throw new ProtocolError(`the stream has status ${outcome.status} and no body`);
      [hasConnected, deadline, source] = [true, Infinity, affinity.header];
      const stream = outcome.data as OpenStream;
      const lines = new Lines(stream, route, readTimeout);
      if (!isLimited) lines.onBuffered = onBuffered;
      const connection = { stream, lines, isLimited, buffered: buffered.signal, switched: affinity.switched };

      const ended = yield* updates(connection, reader, buffering, signals);
      if (!ended || now() - outcome.sent > 1000) backoff.reset();
      if (!ended) continue;
      if (lines.hasBroken) route.noteBroken();
      failure = ended;
      // A token can expire during a stream. The next connection shows whether another one is accepted.
      isFinal = failure.action === 'stop' && failure.problem?.status !== 401;
    } else {
      failure = outcome;
      // Once a stream has worked, only the cluster can end it. It may still count the old connection to a limit.
      const isRotating = failure.problem?.status === 401 && transport.rejections.mayPass;
      const isPassing = isRotating || (hasConnected && (!failure.problem || failure.problem.code === 'limit_reached'));
      const isMisconfigured = failure.type === 'tls' && transport.endpoints.hasTriedAll(failures);
      isFinal = !isPassing && (failure.action === 'stop' || isMisconfigured);
    }

    buffering.hasSynced = false;
    if (failure.problem?.code === 'epoch_changed' && reader.recoverFromRestore?.()) continue;
    const delay = backoff.next(failure.retryAfter);
    if (isFinal || now() + delay >= deadline) throw toError(failure, 'none');

    if (failure.action === 'fail_over') transport.endpoints.failOver(route);
    const error = failure.type === 'tls' ? new TlsError(failure.detail) : new UnreachableError(failure.detail);
    if (hasConnected) yield { type: 'reconnecting', error };
    await sleep(delay, signals, background);
  }
}
