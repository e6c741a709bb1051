/** Keeps a service instance registered, and registers it again if the registry loses it. */

import { abortable, onAbort } from '../abort.js';
import { checkOptions, integer, text } from '../arguments.js';
import { jsonBody } from '../body.js';
import { DEFAULT_TTL } from '../claim/request.js';
import { inForeground, now, settlesWithin, sleep } from '../clock.js';
import { CALL, CLEANUP_GRACE } from '../core.js';
import type { CallOptions, Core } from '../core.js';
import { formatDuration, milliseconds } from '../duration.js';
import type { Duration } from '../duration.js';
import { ClaimLostError, ProtocolError, UnreachableError, isProblem, rejectionLoss } from '../errors.js';
import type { Loss } from '../errors.js';
import type * as api from '../generated/types.js';
import { isRejection } from '../session/keep-alive.js';
import type { KeepAlive, Renewal, RenewalResult } from '../session/keep-alive.js';
import { CLIENT_CLOSED, SESSION_GONE } from '../session/lease.js';
import { reasonOf } from '../session/session.js';
import { Backoff } from '../transport/backoff.js';
import type { Call, Failure } from '../transport/call.js';
import { segment, withQuery } from '../transport/url.js';

export interface RegisterOptions extends api.Registration, CallOptions {
  /** The host name or IP address that callers use. */
  address: string;
  /** Registering an existing ID replaces that instance. Default: `address:port`. */
  id?: string | undefined;
  /** How long the instance stays healthy after this process stops renewing it. Default: 15 s. */
  ttl?: Duration | undefined;
}

export interface InstanceChanges {
  status?: 'starting' | 'passing' | 'warning' | 'critical' | 'draining' | 'maintenance' | undefined;
  /** 0 to 1000. An instance with weight 0 is never picked. */
  weight?: number | undefined;
  /** 0 to 1, for the `least` strategy. */
  load?: number | undefined;
}

/** `suspended` means that renewals are failing or the instance is being registered again. `ended` is final. */
export type RegistrationState = 'registered' | 'suspended' | 'draining' | 'ended';

const INSTANCE = ['address', 'port', 'ports', 'scheme', 'status', 'tags', 'meta', 'version', 'weight', 'zone'] as const;
const DEREGISTERED: Loss = { reason: 'released', detail: 'this process deregistered it' };

export class Registration implements AsyncDisposable {
  readonly id: string;
  readonly #core: Core;
  readonly #claim: string;
  readonly #path: string;
  readonly #ttl: number;
  readonly #ender = new AbortController();
  #instance: api.Registration;
  #generation: number | undefined;
  #state: RegistrationState = 'suspended';
  #isDraining = false;
  #renewal: Renewal | undefined;
  #registering: Promise<unknown> | undefined;
  #deregistered: Promise<void> | undefined;
  #stopListening: (() => void) | undefined;

  /** @internal */
  static async start(core: Core, service: string, options: RegisterOptions): Promise<Registration> {
    const registration = new Registration(core, service, options);
    const keepAlive = await core.keepAlive(options.signal);
    registration.#stopListening = onAbort([core.closing], () => void registration.#deregister(CLIENT_CLOSED));
    try {
      // The request outlives an abort, because only its response has the generation to deregister.
      await inForeground(
        abortable(registration.#register(keepAlive, options), [core.closing, options.signal], 'unknown'),
      );
      return registration;
    } catch (error) {
      await settlesWithin(registration.#deregister(DEREGISTERED), CLEANUP_GRACE);
      throw error;
    }
  }

  private constructor(core: Core, service: string, options: RegisterOptions) {
    checkOptions(options, [...CALL, ...INSTANCE, 'id', 'ttl']);
    const address = text(options.address, 'address');
    this.id = options.id ?? (options.port === undefined ? address : `${address}:${integer(options.port, 'port')}`);
    this.#core = core;
    this.#claim = `services/${service}/${this.id}`;
    this.#path = `/v1/services/${segment(service)}/instances/${segment(this.id, 'id')}`;
    this.#ttl = milliseconds(options.ttl ?? DEFAULT_TTL, 'ttl');
    this.#instance = Object.fromEntries(INSTANCE.map((name) => [name, options[name]]));
  }

  get state(): RegistrationState {
    return this.#ender.signal.aborted ? 'ended' : this.#state;
  }

  /** Aborts with a `ClaimLostError` when the instance is closed, replaced, drained, removed or refused for good. */
  get signal(): AbortSignal {
    return this.#ender.signal;
  }

  /** Waits until the registration has ended, and returns the reason. */
  ended(options: Pick<CallOptions, 'signal'> = {}): Promise<ClaimLostError> {
    return reasonOf(this.signal, options);
  }

  /** Changes the status, weight or load. The status and weight also apply if the instance registers again. */
  async update(changes: InstanceChanges, options: CallOptions = {}): Promise<void> {
    checkOptions(changes, ['status', 'weight', 'load']);
    checkOptions(options, CALL);
    const deadline = now() + this.#core.timeoutOf(options);
    for (const backoff = new Backoff(); ;) {
      this.signal.throwIfAborted();
      const generation = this.#generation;
      try {
        await this.#core.send(this.#renewalCall(changes), options);
        const { status = this.#instance.status, weight = this.#instance.weight } = changes;
        this.#instance = { ...this.#instance, status, weight };
        return;
      } catch (error) {
        const isOutdated = isProblem(error, 'instance_not_found', 'instance_replaced', ...SESSION_GONE);
        if (!isOutdated) throw error;
        if (now() >= deadline) throw new UnreachableError(`${this.#claim} could not be registered again in time`);
        // A renewal finds out whether to register again, and this update then follows.
        if (generation === this.#generation) this.#renewal?.update(this.#renewalCall(), 0);
        await sleep(backoff.next(100), [this.#core.closing, options.signal]);
      }
    }
  }

  /** Stops new picks of this instance now, and removes it after `deadline`. */
  async drain(deadline: Duration, options: CallOptions = {}): Promise<void> {
    this.signal.throwIfAborted();
    const query = { generation: this.#generation, deadline: formatDuration(deadline, 'deadline') };
    await this.#core.write({ method: 'POST', target: withQuery(`${this.#path}/drain`, query) }, options);
    [this.#state, this.#isDraining] = ['draining', true];
  }

  /** Deregisters, and then waits for `linger` (1 s by default) so that callers notice. Close the port afterwards. */
  async close(options: { linger?: Duration | undefined; signal?: AbortSignal | undefined } = {}): Promise<void> {
    checkOptions(options, ['linger', 'signal']);
    const linger = milliseconds(options.linger ?? '1s', 'linger');
    const wasOpen = !this.signal.aborted;
    await inForeground(abortable(this.#deregister(DEREGISTERED), [options.signal], 'unknown'));
    if (wasOpen) await sleep(linger, [options.signal]);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #register(keepAlive: KeepAlive, options: CallOptions = {}): Promise<void> {
    const target = withQuery(this.#path, { ttl: formatDuration(this.#ttl, 'ttl') });
    const call = this.#core.prepare({ method: 'PUT', target, background: true, ...jsonBody(this.#instance) }, options);
    const timeout = this.#core.timeoutOf(options);
    const registered = this.#core.cleanUp<Partial<api.Instance> | undefined>(call, [], timeout).then((reply) => {
      this.#generation = reply.data?.generation;
      if (this.#generation === undefined) throw new ProtocolError('the instance has no generation', 'unknown');
      if (this.signal.aborted) return;
      [this.#state, this.#isDraining] = ['registered', false];
      const delay = reply.sent + this.#ttl / 3 - now();
      this.#renewal = keepAlive.start(this.#renewalCall(), this.#ttl, delay, (result) => {
        this.#onRenewal(keepAlive, result);
      });
    });
    this.#registering = registered.catch(() => undefined);
    return registered;
  }

  #renewalCall(changes?: InstanceChanges): Call {
    const target = withQuery(`${this.#path}/renew`, { generation: this.#generation, ...changes });
    return { method: 'POST', target, kind: 'renewal' };
  }

  #onRenewal(keepAlive: KeepAlive, { outcome }: RenewalResult): void {
    if (outcome.ok) {
      // Only registering again cancels a drain, but a response from before the drain can arrive after it.
      this.#isDraining ||= (outcome.data as Partial<api.InstanceRenewed> | undefined)?.leaves !== undefined;
      this.#state = this.#isDraining ? 'draining' : 'registered';
      return;
    }
    this.#state = 'suspended';
    if (!isRejection(outcome)) return;
    this.#renewal?.stop();
    this.#renewal = undefined;
    const loss = this.#finalLoss(outcome);
    if (loss) this.#end(loss);
    else void this.#registerAgain(keepAlive);
  }

  /** Returns why a rejected renewal ends the registration, or `undefined` if the registry has only lost it. */
  #finalLoss({ problem, detail }: Failure): Loss | undefined {
    if (problem?.status === 401) return { reason: 'unauthenticated', detail };
    if (problem?.status === 403) return { reason: 'forbidden', detail };
    if (problem?.code === 'instance_replaced') return { reason: 'revoked', detail: 'another process replaced it' };
    const ended = this.#isDraining ? 'drained' : problem?.['ended'];
    return ended === 'drained' || ended === 'deregistered'
      ? { reason: 'revoked', detail: `it was ${ended}` }
      : undefined;
  }

  async #registerAgain(keepAlive: KeepAlive): Promise<void> {
    for (const backoff = new Backoff(); !this.signal.aborted;) {
      try {
        await this.#register(keepAlive);
        return;
      } catch (error) {
        const loss = rejectionLoss(error);
        if (loss) this.#end(loss);
        await sleep(backoff.next(), [this.signal], true).catch(() => undefined);
      }
    }
  }

  #end(loss: Loss): void {
    this.#renewal?.stop();
    this.#stopListening?.();
    this.#ender.abort(new ClaimLostError(this.#claim, loss));
  }

  #deregister(loss: Loss): Promise<void> {
    const deregister = async (): Promise<void> => {
      if (this.signal.aborted) return;
      this.#end(loss);
      await this.#registering;
      if (this.#generation === undefined) return;
      try {
        await this.#core.cleanUp({ method: 'DELETE', target: `${this.#path}?generation=${this.#generation}` });
      } catch (error) {
        if (!isProblem(error, 'instance_not_found', 'instance_replaced', ...SESSION_GONE)) throw error;
      }
    };
    return (this.#deregistered ??= this.#core.track(deregister()));
  }
}
