/** The client's side of an open session: its renewals, its validity, and what the cluster says that it holds. */

import { abortable, onAbort } from '../abort.js';
import { jsonBody } from '../body.js';
import { now } from '../clock.js';
import type { CallOptions, Core } from '../core.js';
import { parseDuration } from '../duration.js';
import { ProtocolError, SessionLostError, isProblem } from '../errors.js';
import type { Loss } from '../errors.js';
import type * as api from '../generated/types.js';
import { warn } from '../log.js';
import { revisionOf } from '../transport/call.js';
import type { Call, Reply } from '../transport/call.js';
import { segment } from '../transport/url.js';
import type { KeepAlive, Renewal, RenewalResult } from './keep-alive.js';
import type { WatchedSession } from './losses.js';
import type { Item } from './shared-renewal.js';
import { Validity } from './validity.js';

export const SESSION_GONE = ['session_expired', 'session_not_found', 'epoch_changed'] as const;
export const EXPIRED: Loss = { reason: 'expired', detail: 'the cluster has ended the session' };
export const SWITCHED: Loss = { reason: 'expired', detail: 'the client has switched to another cluster' };
const BROKEN: Loss = { reason: 'revoked', detail: 'it was broken or transferred, or its session was closed' };
const CLOSED: Loss = { reason: 'closed', detail: 'the session was closed' };
export const CLIENT_CLOSED: Loss = { reason: 'closed', detail: 'the client was closed' };

/** What a renewal reported. `holds` is the state at `revision`. */
export interface Holdings {
  readonly revision: number;
  readonly holds: ReadonlySet<string>;
  readonly lost: readonly api.Lost[];
}

export function holdKey(family: string, name: string, token: number | undefined): string {
  return `${family}/${token ?? ''}/${name}`;
}

/** The fields of a grant that describe its private session. */
export interface PrivateGrant {
  readonly session?: string;
  readonly valid_for?: string;
}

/** A session that the server has opened. */
interface Opened {
  readonly id: string;
  readonly ttl: number;
  /** The end of its validity. */
  readonly until: number;
  readonly revision: number;
  /** Whether the server ends it once nothing is attached to it. */
  readonly isPrivate: boolean;
}

export class Lease implements WatchedSession {
  readonly id: string;
  /** Called after each renewal, and when the session ends. */
  readonly observers = new Set<() => void>();
  /** The blocks that are running under the session's claims. Closing waits for them. */
  readonly blocks = new Set<Promise<unknown>>();
  holdings: Holdings | undefined;
  loss: Loss | undefined;
  /** Whether the program has passed the session to a call. */
  isPassedOn = false;
  readonly #isPrivate: boolean;
  readonly #core: Core;
  readonly #path: string;
  readonly #validity: Validity;
  readonly #renewal: Renewal;
  readonly #stopListening: () => void;
  #ender: AbortController | undefined;
  #lossesRevision: number;
  /** The progress that the cluster has not stored yet. */
  #progress: api.ProgressRequest | undefined;
  #isSendingProgress = false;
  /** Whether the cluster ends the session without a request to close it. */
  #isGone = false;
  #watchers = 0;
  #closed: Promise<void> | undefined;

  /** Opens a session, which is closed when `closing` aborts. One whose creation is cancelled expires by itself. */
  static open(core: Core, settings: api.SessionCreate, options: CallOptions, closing = core.closing): Promise<Lease> {
    const open = async (): Promise<Lease> => {
      const call: Call = { method: 'POST', target: '/v1/sessions', ...jsonBody(settings) };
      const keepAlive = await core.keepAlive(options.signal);
      const reply = await core.send<Partial<api.SessionCreated> | undefined>(call, options);

      const { id, revision = 0 } = reply.data ?? {};
      const ttl = parseDuration(reply.data?.ttl);
      const validFor = parseDuration(reply.data?.valid_for);
      if (id === undefined || ttl === undefined || validFor === undefined) {
        throw new ProtocolError('the response to opening a session has no id, ttl or valid_for', 'unknown');
      }
      return new Lease(core, keepAlive, { id, ttl, until: reply.sent + validFor, revision, isPrivate: false }, closing);
    };
    return core.track(open());
  }

  /** Takes over the private session of a grant. */
  static adopt(core: Core, keepAlive: KeepAlive, grant: Reply<PrivateGrant | undefined>, ttl: number): Lease {
    const id = grant.data?.session;
    const validFor = parseDuration(grant.data?.valid_for);
    if (id === undefined || validFor === undefined) {
      throw new ProtocolError('the grant has no session or valid_for', 'unknown');
    }
    const opened = { id, ttl, until: grant.sent + validFor, revision: revisionOf(grant) ?? 0, isPrivate: true };
    return new Lease(core, keepAlive, opened, core.closing);
  }

  private constructor(core: Core, keepAlive: KeepAlive, opened: Opened, closing: AbortSignal) {
    const { id, ttl, until, revision } = opened;
    this.#isPrivate = opened.isPrivate;
    this.id = id;
    this.#core = core;
    this.#path = `/v1/sessions/${segment(id)}`;
    this.#lossesRevision = revision;

    this.#validity = new Validity(keepAlive, ttl, until, (loss) => {
      this.end(loss);
    });
    this.#renewal = keepAlive.start(this.#item(), ttl, until - (ttl * 2) / 3 - now(), (result) => {
      this.#onRenewal(result);
    });

    const { switched } = core.transport.affinity;
    this.#stopListening = onAbort([closing, switched], () => {
      if (switched.aborted) this.end(SWITCHED);
      else void this.close(CLIENT_CLOSED);
    });
    if (closing.aborted) void this.close(CLIENT_CLOSED);
  }

  /** Aborts with a `SessionLostError` when the session ends. */
  get signal(): AbortSignal {
    this.#ender ??= new AbortController();
    if (this.loss && !this.#ender.signal.aborted) this.#ender.abort(new SessionLostError(this.id, this.loss));
    return this.#ender.signal;
  }

  get revision(): number {
    return this.#lossesRevision;
  }

  get isSuspended(): boolean {
    return this.#validity.isFailing;
  }

  /** Returns the milliseconds for which the session is certain to live. It sets `loss` if there are none. */
  remaining(): number {
    return this.#validity.remaining();
  }

  check(): void {
    this.remaining();
    if (!this.loss) return;
    this.#core.noteFailure();
    throw new SessionLostError(this.id, this.loss);
  }

  reportProgress(progress: api.ProgressRequest): void {
    this.#progress = progress;
  }

  /** Returns why the cluster no longer has the session. A private one that is still valid has ended with its claim. */
  lossAfter(code: string): Loss {
    return this.#isPrivate && code !== 'epoch_changed' ? BROKEN : EXPIRED;
  }

  /**
   * Stops renewing if the release of the session's claim ends the session too, because a renewal that overtook the
   * response would report a loss. Returns whether that is so.
   */
  endWithRelease(): boolean {
    if (!this.#isPrivate || this.isPassedOn) return false;
    this.#isGone = true;
    this.end(CLOSED);
    return true;
  }

  renewNow(): void {
    this.#renewal.update(this.#item(), 0);
  }

  /** Detects losses within about a second instead of at the next renewal, until the result is called. */
  watchForLoss(): () => void {
    const { losses } = this.#core;
    if (this.#watchers++ === 0 && !this.loss) losses.add(this);
    return () => {
      if (--this.#watchers === 0) losses.remove(this);
    };
  }

  /** Ends the session locally and in the cluster. Closing it again returns the same promise. */
  close(loss = CLOSED): Promise<void> {
    const close = async (): Promise<void> => {
      this.end(loss);
      if (this.#isGone || this.loss?.reason === 'expired') return;
      // The blocks have only just been aborted, and the next holder must not overlap with them.
      if (this.blocks.size > 0)
        await abortable(Promise.allSettled(this.blocks), [this.#core.transport.closed]).catch(() => undefined);
      if (this.blocks.size > 0) {
        warn(`the client is closed under a running block, so session ${this.id} ends with its TTL`);
        return;
      }
      try {
        await this.#core.cleanUp({ method: 'DELETE', target: this.#path });
      } catch (error) {
        if (!isProblem(error, ...SESSION_GONE)) throw error;
      }
    };
    return (this.#closed ??= this.#core.track(close()));
  }

  /** Ends the session locally. */
  end(loss: Loss): void {
    if (this.loss) return;
    this.loss = loss;
    if (loss.reason === 'revoked') warn(`session ${this.id} is no longer renewed, because its claim was revoked`);
    else if (loss.reason !== 'closed') warn(`session ${this.id} is lost: ${loss.detail}`);
    this.#validity.stop();
    this.#renewal.stop();
    this.#stopListening();
    this.#core.losses.remove(this);
    this.#ender?.abort(new SessionLostError(this.id, loss));
    for (const observer of this.observers) observer();
  }

  #item(): Item {
    return { list: 'sessions', fields: { id: this.id, after: this.#lossesRevision } };
  }

  /** Progress has to be stored, so it has a call of its own, which delays no renewal. */
  async #sendProgress(): Promise<void> {
    const progress = this.#progress;
    if (!progress || this.#isSendingProgress) return;

    const target = `${this.#path}/renew`;
    const call: Call = { method: 'POST', target, kind: 'renewal', background: true, ...jsonBody({ progress }) };
    this.#isSendingProgress = true;
    // After an error or a 202, it is sent again after the next renewal.
    const reply = await this.#core.transport.send(call, [this.signal]).catch(() => undefined);
    this.#isSendingProgress = false;
    if (reply?.status === 200 && this.#progress === progress) this.#progress = undefined;
  }

  #onRenewal({ outcome, received }: RenewalResult): void {
    if (!outcome.ok) {
      this.#validity.noteFailure(outcome);
      const code = SESSION_GONE.find((gone) => gone === outcome.problem?.code);
      if (!code) return;
      // The session may have expired while this process was paused.
      this.#validity.remaining();
      this.#isGone = true;
      this.end(this.lossAfter(code));
      return;
    }

    void this.#sendProgress();
    const { valid_for, holds, lost, revision } = (outcome.data ?? {}) as Partial<api.SessionRenewed>;
    this.#validity.extend(outcome.sent + (parseDuration(valid_for) ?? 0), received);
    if (this.loss || !Array.isArray(holds) || !Array.isArray(lost) || revision === undefined) return;
    // A node that is behind must not move the position backwards.
    if (revision > this.#lossesRevision) {
      this.#lossesRevision = revision;
      this.#renewal.update(this.#item());
    }
    const keys = new Set(holds.map((hold) => holdKey(hold.family, hold.name, hold.token)));
    this.holdings = { revision, holds: keys, lost };
    for (const observer of this.observers) observer();
  }
}
