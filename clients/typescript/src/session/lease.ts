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
import { isRejection } from './keep-alive.js';
import type { KeepAlive, Renewal, RenewalResult } from './keep-alive.js';
import type { WatchedSession } from './losses.js';
import { Validity } from './validity.js';

export const SESSION_GONE = ['session_expired', 'session_not_found', 'epoch_changed'] as const;
export const EXPIRED: Loss = { reason: 'expired', detail: 'the cluster has ended the session' };
export const SWITCHED: Loss = { reason: 'expired', detail: 'the client has switched to another cluster' };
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

export class Lease implements WatchedSession {
  readonly id: string;
  /** Called after each renewal, and when the session ends. */
  readonly observers = new Set<() => void>();
  /** The blocks that are running under the session's claims. Closing waits for them. */
  readonly blocks = new Set<Promise<unknown>>();
  holdings: Holdings | undefined;
  loss: Loss | undefined;
  readonly #core: Core;
  readonly #path: string;
  readonly #validity: Validity;
  readonly #renewal: Renewal;
  readonly #stopListening: () => void;
  #ender: AbortController | undefined;
  #lossesRevision: number;
  #progress: Pick<Call, 'headers' | 'body'> | undefined;
  #watchers = 0;
  #closed: Promise<void> | undefined;

  /** Opens a session, which is closed when `closing` aborts. One whose creation is cancelled expires by itself. */
  static open(core: Core, settings: api.SessionCreate, options: CallOptions, closing = core.closing): Promise<Lease> {
    const open = async (): Promise<Lease> => {
      const call: Call = { method: 'POST', target: '/v1/sessions', ...jsonBody(settings) };
      const keepAlive = await core.keepAlive(options.signal);
      return new Lease(core, keepAlive, await core.send(call, options), closing);
    };
    return core.track(open());
  }

  private constructor(
    core: Core,
    keepAlive: KeepAlive,
    reply: Reply<Partial<api.SessionCreated> | undefined>,
    closing: AbortSignal,
  ) {
    const { id, revision = 0 } = reply.data ?? {};
    const ttl = parseDuration(reply.data?.ttl);
    const validFor = parseDuration(reply.data?.valid_for);
    if (id === undefined || ttl === undefined || validFor === undefined) {
      throw new ProtocolError('the response to opening a session has no id, ttl or valid_for', 'unknown');
    }

    this.id = id;
    this.#core = core;
    this.#path = `/v1/sessions/${segment(id)}`;
    this.#lossesRevision = revision;

    const until = reply.sent + validFor;
    this.#validity = new Validity(keepAlive, ttl, until, (loss) => {
      this.end(loss);
    });
    this.#renewal = keepAlive.start(this.#renewalCall(), ttl, until - (ttl * 2) / 3 - now(), (result) => {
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
    this.#progress = jsonBody({ progress });
    this.#renewal.update(this.#renewalCall());
  }

  renewNow(): void {
    this.#renewal.update(this.#renewalCall(), 0);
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
      if (this.loss?.reason === 'expired') return;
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

  #renewalCall(): Call {
    return { method: 'POST', target: `${this.#path}/renew?after=${this.#lossesRevision}`, ...this.#progress };
  }

  #onRenewal({ outcome, received }: RenewalResult): void {
    if (!outcome.ok) {
      this.#validity.noteFailure(outcome);
      if (SESSION_GONE.some((code) => code === outcome.problem?.code)) this.end(EXPIRED);
      else if (isRejection(outcome)) this.#renewal.stop();
      return;
    }
    const { valid_for, holds, lost, revision } = (outcome.data ?? {}) as Partial<api.SessionRenewed>;
    this.#validity.extend(outcome.sent + (parseDuration(valid_for) ?? 0), received);
    if (this.loss || !Array.isArray(holds) || !Array.isArray(lost) || revision === undefined) return;
    // A node that is behind must not move the position backwards.
    if (revision > this.#lossesRevision) {
      this.#lossesRevision = revision;
      this.#renewal.update(this.#renewalCall());
    }
    const keys = new Set(holds.map((hold) => holdKey(hold.family, hold.name, hold.token)));
    this.holdings = { revision: revisionOf(outcome) ?? 0, holds: keys, lost };
    for (const observer of this.observers) observer();
  }
}
