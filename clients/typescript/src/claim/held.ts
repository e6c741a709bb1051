/** A granted claim: a lock, semaphore permits or leadership. */

import { abortable, onAbort } from '../abort.js';
import { checkOptions, text } from '../arguments.js';
import { inForeground, settlesWithin } from '../clock.js';
import { CALL, CLEANUP_GRACE } from '../core.js';
import type { CallOptions, Core } from '../core.js';
import {
  ClaimLostError,
  CoracleError,
  InvalidError,
  SessionLostError,
  UnreachableError,
  isError,
  isProblem,
} from '../errors.js';
import type { Loss } from '../errors.js';
import type { FencingToken } from '../fence.js';
import { SESSION_GONE, holdKey } from '../session/lease.js';
import { isSameName, normalizeName } from '../session/names.js';
import { Session, reasonOf } from '../session/session.js';
import { segment, withQuery } from '../transport/url.js';
import type { ClaimRequest } from './request.js';

export interface Grant {
  readonly family: string;
  /** The claimed objects. Only `locks` claims more than one. */
  readonly names: readonly string[];
  readonly token: number;
  /** A revision at which the claim was held. */
  readonly revision: number;
}

const RELEASED: Loss = { reason: 'released', detail: 'it was released' };
const REVOKED: Loss = { reason: 'revoked', detail: 'it was broken or transferred' };

/**
 * A claim that was granted. It is renewed in the background, and is never acquired again after a loss. A paused
 * process can wrongly believe that it still holds the claim, so pass {@link fence} with every write.
 */
export class Held implements AsyncDisposable {
  /** The fencing token. It is greater than the token of every earlier holder. */
  readonly token: number;
  /** The `fence` option for writes. For several locks, this covers the first and {@link fences} covers all. */
  readonly fence: FencingToken;
  readonly fences: readonly FencingToken[];
  readonly #session: Session;
  readonly #core: Core;
  readonly #request: ClaimRequest;
  readonly #grant: Grant;
  /** Whether the caller has the session, and may have attached more to it. */
  #isSessionShared = false;
  /** A renewal that overtakes the response to a transfer must not take it for a loss. */
  #isTransferring = false;
  #loss: Loss | undefined;
  #error: ClaimLostError | undefined;
  #controller: AbortController | undefined;
  #stopWatching: (() => void) | undefined;
  #block: Promise<unknown> | undefined;
  #released: Promise<void> | undefined;

  /** @internal */
  constructor(core: Core, request: ClaimRequest, grant: Grant, session = new Session(request.lease)) {
    const { family, names, token } = grant;
    this.token = token;
    this.fences = names.map((name) => ({ claim: `${family}/${name}`, token }));
    this.fence = { claim: `${family}/${names[0] ?? ''}`, token };
    this.#session = session;
    this.#core = core;
    this.#request = request;
    this.#grant = grant;
    request.lease.observers.add(this.#observe);
    this.#observe();
  }

  get session(): Session {
    this.#isSessionShared = true;
    return this.#session;
  }

  /** Aborts with a `ClaimLostError` when the claim is lost or released. A break is noticed within about a second. */
  get signal(): AbortSignal {
    if (!this.#controller) {
      this.#controller = new AbortController();
      if (this.#loss) this.#controller.abort(this.#errorFor(this.#loss));
      else this.#stopWatching = this.#request.lease.watchForLoss();
    }
    return this.#controller.signal;
  }

  /** The milliseconds for which the claim's session is certain to live, or 0 if the claim has ended. */
  get validFor(): number {
    const remaining = this.#request.lease.remaining();
    return this.#loss ? 0 : remaining;
  }

  /** Throws a `ClaimLostError` if the claim has ended. It sends no request. */
  readonly check = (): void => {
    this.#request.lease.remaining();
    if (this.#loss) throw this.#errorFor(this.#loss);
  };

  /** Waits until the claim ends, and returns the reason. */
  lost(options: Pick<CallOptions, 'signal'> = {}): Promise<ClaimLostError> {
    return reasonOf(this.signal, options);
  }

  /**
   * Releases the claim, and throws a `ClaimLostError` if it was not held until now. After an abort or an
   * `UnreachableError`, the release continues in the background. Releasing again returns the same result.
   */
  async release(options: Pick<CallOptions, 'signal'> = {}): Promise<void> {
    checkOptions(options, ['signal']);
    this.#released ??= this.#release();
    await abortable(this.#released, [options.signal], 'unknown');
  }

  /**
   * Passes the claim to the session with the ID `to`, and ends it here. If the cluster rejects that, the claim stays
   * held. After an error with an unknown effect, it is released.
   */
  async transfer(to: string, options: CallOptions = {}): Promise<void> {
    checkOptions(options, CALL);
    const { family, names, token } = this.#grant;
    if (names.length > 1) throw new InvalidError('locks that were acquired together cannot be transferred');
    this.check();

    const { lease } = this.#request;
    const path = `/v1/${family}/${segment(names[0] ?? '')}/transfer`;
    const target = withQuery(path, { session: lease.id, token, to: text(to, 'the session ID') });

    this.#isTransferring = true;
    try {
      await this.#core.send({ method: 'POST', target }, options);
    } catch (error) {
      this.#isTransferring = false;
      if (error instanceof CoracleError && error.effect === 'unknown') {
        // The new holder may have started. This claim's block must learn that, but may still be running.
        this.#end(REVOKED);
        if (!this.#block) await settlesWithin(this.release(), CLEANUP_GRACE);
      }
      throw error;
    }

    this.#end(RELEASED);
    if (this.#block) lease.blocks.delete(this.#block);
    await (this.#released ??= this.#request.finish());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  /** Runs `block` and then releases the claim. `signal` is forwarded to the block. @internal */
  async run<T>(block: (held: this) => T | PromiseLike<T>, signal: AbortSignal | undefined): Promise<T> {
    const forward = (): void => (this.#controller ??= new AbortController()).abort(signal?.reason);
    const stopListening = onAbort([signal], forward);
    if (signal?.aborted) forward();

    const { blocks } = this.#request.lease;
    // The block starts once it is listed, and only if the claim is still held.
    const running = Promise.resolve()
      .then(() => {
        this.check();
        return block(this);
      })
      .finally(() => blocks.delete(running));
    blocks.add(running);
    this.#block = running;

    let result: T;
    try {
      result = await inForeground(running);
    } catch (error) {
      const loss = this.#error;
      await settlesWithin(this.release(), CLEANUP_GRACE * 2);
      // An API that the signal has aborted throws its own error, with the loss as the cause.
      throw loss && isError(error) && error.cause === loss ? loss : error;
    } finally {
      stopListening();
    }

    await this.release();
    return result;
  }

  async #release(): Promise<void> {
    this.#request.lease.remaining();
    const loss = this.#loss;
    this.#end(RELEASED);
    // A block that releases its claim early has nothing left to protect.
    if (this.#block) this.#request.lease.blocks.delete(this.#block);

    const released = this.#request.release({ token: this.token });
    if (loss) {
      await settlesWithin(released, CLEANUP_GRACE);
      throw this.#errorFor(loss);
    }

    if (!(await settlesWithin(released, this.#core.transport.timeout))) {
      throw new UnreachableError(`the release of ${this.fence.claim} has not reached the cluster yet`, 'unknown');
    }
    await released.catch((cause: unknown) => {
      // The claim was held for as long as it was needed, and ends with its session.
      if (cause instanceof SessionLostError) return;
      if (!isProblem(cause, 'claim_ended', 'not_holder', 'not_leader', ...SESSION_GONE)) throw cause;
      const gone = SESSION_GONE.find((code) => code === cause.code);
      throw new ClaimLostError(this.fence.claim, gone ? this.#request.lease.lossAfter(gone) : REVOKED, { cause });
    });
  }

  readonly #observe = (): void => {
    const { loss, holdings } = this.#request.lease;
    if (loss) this.#end(loss);
    if (!holdings || this.#isTransferring) return;
    const { family, names, token, revision } = this.#grant;
    for (const name of names) {
      const reported = holdings.lost.find(
        (lost) => lost.token === token && lost.family === family && isSameName(name, lost.name),
      );
      const isListed = [name, normalizeName(name)].some((it) => holdings.holds.has(holdKey(family, it, token)));
      // A node that has not reached the grant's revision cannot list the hold yet.
      if (reported || (!isListed && holdings.revision >= revision)) {
        this.#end(REVOKED);
        if (!this.#isSessionShared) this.#request.stopRenewing(REVOKED);
        return;
      }
    }
  };

  #end(loss: Loss): void {
    if (this.#loss) return;
    this.#loss = loss;
    this.#request.lease.observers.delete(this.#observe);
    this.#stopWatching?.();
    this.#controller?.abort(this.#errorFor(loss));
  }

  #errorFor(loss: Loss): ClaimLostError {
    this.#core.noteFailure();
    return (this.#error ??= new ClaimLostError(this.fence.claim, loss));
  }
}
