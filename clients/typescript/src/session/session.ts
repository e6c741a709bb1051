/** Sessions: the lifetime of claims and ephemeral keys. */

import { abortable } from '../abort.js';
import { checkOptions, integer, invalid, text } from '../arguments.js';
import { CLEANUP_GRACE, CALL } from '../core.js';
import type { CallOptions, Core } from '../core.js';
import { inForeground, settlesWithin } from '../clock.js';
import type { Duration } from '../duration.js';
import type { SessionLostError } from '../errors.js';
import { warn } from '../log.js';
import { Lease } from './lease.js';
import { defaultSessionName } from './name.js';

export interface SessionOptions extends CallOptions {
  /** A label for operators. */
  name?: string | undefined;
  meta?: Record<string, string> | undefined;
  /** How long the session's locks stay unavailable after it expires. */
  lockDelay?: Duration | undefined;
  /** Whether the session's keys are deleted (the default) or stay when it expires. */
  onExpire?: 'delete' | 'release' | undefined;
  /** Marks the session as stalled if {@link Session.reportProgress} shows no advance for this long. */
  stallAfter?: Duration | undefined;
}

/** `suspended` means that the last renewal failed but the session is still valid. `lost` is final. */
export type SessionState = 'active' | 'suspended' | 'lost';

/** The server rejects a longer note, which the caller would not learn. */
const MAX_NOTE_BYTES = 512;

/** How long closing waits for aborted blocks, one of which may be its caller. */
const BLOCK_GRACE = 2000;

const leases = new WeakMap<object, Lease>();

/** Returns the state behind a `session` option. */
export function leaseOf(session: Session): Lease {
  const lease = leases.get(session);
  if (!lease) throw invalid('session', 'a Session from client.session()', session);
  lease.isPassedOn = true;
  return lease;
}

/** Returns the ID for a `session` parameter, or throws a `SessionLostError`. */
export function liveId(session: Session | undefined): string | undefined {
  if (session === undefined) return undefined;
  leaseOf(session).check();
  return session.id;
}

export async function openSession(core: Core, ttl: Duration, options: SessionOptions): Promise<Session> {
  checkOptions(options, [...CALL, 'name', 'meta', 'lockDelay', 'onExpire', 'stallAfter']);
  const { name = defaultSessionName(), meta, lockDelay, onExpire, stallAfter } = options;
  const settings = { ttl, name, meta, lock_delay: lockDelay, on_expire: onExpire, stall_after: stallAfter };
  return new Session(await Lease.open(core, settings, options));
}

/** An open session. It is renewed in the background until it is closed or lost, and is never reopened. */
export class Session implements AsyncDisposable {
  readonly id: string;
  readonly #lease: Lease;
  #isWatched = false;

  /** @internal */
  constructor(lease: Lease) {
    this.id = lease.id;
    this.#lease = lease;
    leases.set(this, lease);
  }

  get state(): SessionState {
    if (this.#lease.remaining() === 0) return 'lost';
    return this.#lease.isSuspended ? 'suspended' : 'active';
  }

  /** The milliseconds for which the session is certain to live without another renewal. */
  get validFor(): number {
    return this.#lease.remaining();
  }

  /** Aborts with a `SessionLostError` when the session ends. */
  get signal(): AbortSignal {
    if (!this.#isWatched) this.#lease.watchForLoss();
    this.#isWatched = true;
    return this.#lease.signal;
  }

  /** Throws a `SessionLostError` if the session has ended. It sends no request. */
  check(): void {
    this.#lease.check();
  }

  /** Waits until the session ends, and returns the reason. */
  lost(options: Pick<CallOptions, 'signal'> = {}): Promise<SessionLostError> {
    return reasonOf(this.signal, options);
  }

  /** Sets the progress, 0 to 100, that is reported after the next renewal. `note` is at most 512 bytes. */
  reportProgress(percent: number, note?: string): void {
    if (integer(percent, 'percent') > 100) throw invalid('percent', 'at most 100', percent);
    if (note !== undefined && new TextEncoder().encode(text(note, 'note')).length > MAX_NOTE_BYTES) {
      throw invalid('note', `at most ${MAX_NOTE_BYTES} bytes`, note);
    }
    this.#lease.check();
    this.#lease.reportProgress({ percent, note });
  }

  /**
   * Ends the session, which releases its claims and deletes its keys. A `signal` ends only the wait.
   *
   * The block of a `run` under one of the claims is aborted. If it is still running after two seconds, this logs a
   * warning and resolves, and the session ends with the block or with its TTL.
   */
  async close(options: Pick<CallOptions, 'signal'> = {}): Promise<void> {
    checkOptions(options, ['signal']);
    const wasLost = this.state === 'lost';
    const closed = this.#lease.close();
    const { blocks } = this.#lease;
    if (
      blocks.size > 0 &&
      !(await abortable(settlesWithin(Promise.allSettled(blocks), BLOCK_GRACE), [options.signal], 'unknown'))
    ) {
      warn(`session ${this.id} ends with its running block, or with its TTL`);
    } else if (wasLost) await settlesWithin(closed, CLEANUP_GRACE);
    else await inForeground(abortable(closed, [options.signal], 'unknown'));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

/** Waits until `signal` aborts, and returns its reason. */
export async function reasonOf<T>(signal: AbortSignal, options: Pick<CallOptions, 'signal'>): Promise<T> {
  checkOptions(options, ['signal']);
  await inForeground(abortable(new Promise(() => undefined), [signal, options.signal])).catch((error: unknown) => {
    if (!signal.aborted) throw error;
  });
  return signal.reason as T;
}
