/** Keeps a service instance registered, and registers it again if the registry loses it. */

import { platform } from '#platform';
import { abortable, onAbort } from '../abort.js';
import { checkOptions, integer, text } from '../arguments.js';
import { jsonBody } from '../body.js';
import { DEFAULT_TTL } from '../claim/request.js';
import { inForeground, now, settlesWithin, sleep } from '../clock.js';
import { CALL, CLEANUP_GRACE } from '../core.js';
import type { CallOptions, Core } from '../core.js';
import { formatDuration, milliseconds } from '../duration.js';
import type { Duration } from '../duration.js';
import { ClaimLostError, ProtocolError, UnreachableError, isProblem, messageOf, rejectionLoss } from '../errors.js';
import type { Loss } from '../errors.js';
import type * as api from '../generated/types.js';
import { warn } from '../log.js';
import type { KeepAlive, Renewal, RenewalResult } from '../session/keep-alive.js';
import { CLIENT_CLOSED, SESSION_GONE } from '../session/lease.js';
import { reasonOf } from '../session/session.js';
import type { Item } from '../session/shared-renewal.js';
import { Backoff } from '../transport/backoff.js';
import { header } from '../transport/call.js';
import type { Call, Failure } from '../transport/call.js';
import { segment, withQuery } from '../transport/url.js';
import { HealthCheck, overridesCheck, toNote } from './health.js';
import type { HealthCheckOptions } from './health.js';

export interface RegisterOptions extends api.Registration, HealthCheckOptions, CallOptions {
  /** The host name or IP address that callers use. */
  address: string;
  /**
   * Registering an existing ID replaces that instance. Default: `address:port`, followed by `-PID` in a worker of
   * `node:cluster`. Other processes that share a port need their own IDs.
   */
  id?: string | undefined;
  /**
   * If another process registers the same ID, suspends this registration until that instance is gone, instead of
   * ending it. Default: true without an `id`.
   */
  standBy?: boolean | undefined;
  /** How long the instance stays healthy after this process stops renewing it. Default: 15 s. */
  ttl?: Duration | undefined;
}

export interface InstanceChanges {
  /** With a health check, `maintenance` and `draining` override it, and any other status returns control to it. */
  status?: 'starting' | 'passing' | 'warning' | 'critical' | 'draining' | 'maintenance' | undefined;
  /** The reason for `status`. It is shortened to 256 bytes, and stored only if the status changes. */
  note?: string | undefined;
  /** 0 to 1000. An instance with weight 0 is never picked. */
  weight?: number | undefined;
  /** 0 to 1, for the `least` strategy. */
  load?: number | undefined;
}

/** `suspended` means that renewals are failing or the instance is being registered again. `ended` is final. */
export type RegistrationState = 'registered' | 'suspended' | 'draining' | 'ended';

const INSTANCE = ['address', 'port', 'ports', 'scheme', 'tags', 'meta', 'version', 'weight', 'zone'] as const;
const HEALTH = ['status', 'note', 'unverified'] as const;
const CHECK = ['check', 'checkInterval', 'checkTimeout'] as const;
const INSTANCE_GONE = ['instance_not_found', 'instance_replaced', ...SESSION_GONE] as const;
const DEREGISTERED: Loss = { reason: 'released', detail: 'this process deregistered it' };

function defaultId({ address, port }: RegisterOptions): string {
  const id = port === undefined ? address : `${address}:${integer(port, 'port')}`;
  const sharer = platform.portSharer();
  return sharer === undefined ? id : `${id}-${sharer}`;
}

export class Registration implements AsyncDisposable {
  readonly id: string;
  readonly #core: Core;
  readonly #service: string;
  readonly #claim: string;
  readonly #path: string;
  readonly #ttl: number;
  readonly #standsBy: boolean;
  #isDisplaced = false;
  readonly #ender = new AbortController();
  readonly #check: HealthCheck | undefined;
  /** The renewals that deliver the check's status. They never overlap an `update`, whose status they could undo. */
  #correcting: Promise<void> | undefined;
  #runningUpdates = 0;
  #instance: api.Registration;
  #generation: number | undefined;
  #state: RegistrationState = 'suspended';
  #isDraining = false;
  /** It is `undefined` while the instance registers again, which may already have replaced `#generation`. */
  #renewal: Renewal | undefined;
  #isUnauthenticated = false;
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
        abortable(
          registration.#register(keepAlive, registration.#registerCall(options), options),
          [core.closing, options.signal],
          'unknown',
        ),
      );
      void registration.#check?.run(registration.signal, () => {
        registration.#correct();
      });
      return registration;
    } catch (error) {
      await settlesWithin(registration.#deregister(DEREGISTERED), CLEANUP_GRACE);
      return core.rethrow(error);
    }
  }

  private constructor(core: Core, service: string, options: RegisterOptions) {
    checkOptions(options, [...CALL, ...INSTANCE, ...HEALTH, ...CHECK, 'id', 'standBy', 'ttl']);
    text(options.address, 'address');
    this.id = options.id ?? defaultId(options);
    this.#standsBy = options.standBy ?? options.id === undefined;
    this.#core = core;
    this.#service = service;
    this.#claim = `services/${service}/${this.id}`;
    this.#path = `/v1/services/${segment(service)}/instances/${segment(this.id, 'id')}`;
    this.#ttl = milliseconds(options.ttl ?? DEFAULT_TTL, 'ttl');
    this.#instance = Object.fromEntries([...INSTANCE, ...HEALTH].map((name) => [name, options[name]]));
    this.#check = options.check === undefined ? undefined : new HealthCheck(options.check, options);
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
    checkOptions(changes, ['status', 'note', 'weight', 'load']);
    checkOptions(options, CALL);
    const note = changes.note === undefined ? undefined : toNote(text(changes.note, 'note'));
    this.#runningUpdates++;
    try {
      if (this.#correcting) await inForeground(abortable(this.#correcting, [options.signal]));
      await this.#update({ ...changes, note }, options).catch(this.#core.rethrow);
    } finally {
      this.#runningUpdates--;
      this.#correct();
    }
  }

  async #update(changes: InstanceChanges, options: CallOptions): Promise<void> {
    const deadline = now() + this.#core.timeoutOf(options);
    for (const backoff = new Backoff(); ;) {
      this.signal.throwIfAborted();
      const generation = this.#generation;
      try {
        if (this.#renewal) {
          // A displaced instance keeps the changes for its return.
          if (!this.#isDisplaced)
            await this.#core.send(this.#renewalCall(changes.status ? this.#withCheck(changes) : changes), options);
          const { status, note, weight = this.#instance.weight } = changes;
          const unverified = status === 'passing' || status === 'warning' ? undefined : this.#instance.unverified;
          this.#instance = { ...this.#instance, ...(status && { status, note }), weight, unverified };
          return;
        }
      } catch (error) {
        if (!isProblem(error, ...INSTANCE_GONE)) throw error;
        // A renewal finds out whether to register again, and this update then follows.
        if (generation === this.#generation) this.#renewal?.update(this.#item(), 0);
      }

      if (now() >= deadline) throw new UnreachableError(`${this.#claim} could not be registered again in time`);
      await sleep(backoff.next(100), [this.#core.closing, options.signal]);
    }
  }

  /** Stops new picks of this instance now, and removes it after `deadline`. */
  async drain(deadline: Duration, options: CallOptions = {}): Promise<void> {
    if (this.signal.aborted) this.#core.rethrow(this.signal.reason);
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

  #registerCall(options: CallOptions = {}): Call {
    const target = withQuery(this.#path, { ttl: formatDuration(this.#ttl, 'ttl') });
    const body = { ...this.#withCheck(this.#instance), ...(this.#check && { unverified: !this.#check.hasSucceeded }) };
    return this.#core.prepare({ method: 'PUT', target, background: true, ...jsonBody(body) }, options);
  }

  #register(keepAlive: KeepAlive, call: Call, options: CallOptions = {}): Promise<void> {
    const { transport } = this.#core;
    const sent = transport.send<Partial<api.Instance> | undefined>(
      call,
      [transport.closed],
      this.#core.timeoutOf(options),
    );

    const registered = this.#core.track(sent).then((reply) => {
      this.#generation = reply.data?.generation;
      if (this.#generation === undefined) throw new ProtocolError('the instance has no generation', 'unknown');
      if (this.signal.aborted) return;
      [this.#state, this.#isDraining, this.#isDisplaced] = ['registered', false, false];
      // A replayed registration can be of any age.
      const delay = header(reply, 'idempotency-replayed') === 'true' ? 0 : reply.sent + this.#ttl / 3 - now();
      this.#renewal = keepAlive.start(this.#item(), this.#ttl, delay, (result) => {
        this.#onRenewal(keepAlive, result);
      });
    });

    this.#registering = registered.catch(() => undefined);
    return registered;
  }

  /** Replaces the status and note with those of the health check, unless the status overrides it. */
  #withCheck<T extends { status?: string | undefined }>(fields: T): T {
    return this.#check && !overridesCheck(fields.status) ? { ...fields, ...this.#check.health } : fields;
  }

  /** Brings the cluster's status in line with the health check, in the background. */
  #correct(): void {
    if (this.#check && this.#renewal && this.#runningUpdates === 0) this.#correcting ??= this.#sendHealth(this.#check);
  }

  async #sendHealth(check: HealthCheck): Promise<void> {
    const options = { signal: this.signal, timeout: this.#ttl / 3 };
    const renew = async (changes?: InstanceChanges): Promise<string> =>
      (await this.#core.fetch<api.InstanceRenewed>({ ...this.#renewalCall(changes), background: true }, options))
        .status;
    try {
      // The first renewal has no status, because it may reveal a maintenance that an operator has started.
      let [recorded, sent] = [await renew(), ''];
      while (check.contradicts(recorded) && sent !== check.health.status) {
        sent = check.health.status;
        recorded = await renew(check.health);
      }
    } catch {
      // The next regular renewal finds the same difference.
    } finally {
      this.#correcting = undefined;
    }
  }

  #item(): Item {
    return { list: 'instances', fields: { service: this.#service, id: this.id, generation: this.#generation } };
  }

  #renewalCall(changes?: InstanceChanges): Call {
    const target = withQuery(`${this.#path}/renew`, { generation: this.#generation, ...changes });
    return { method: 'POST', target, kind: 'renewal' };
  }

  #onRenewal(keepAlive: KeepAlive, { outcome }: RenewalResult): void {
    if (outcome.ok) {
      // Only registering again cancels a drain, but a response from before the drain can arrive after it.
      const renewed = outcome.data as Partial<api.InstanceRenewed> | undefined;
      this.#isUnauthenticated = false;
      this.#isDraining ||= renewed?.leaves !== undefined;
      this.#state = this.#isDraining ? 'draining' : 'registered';
      if (this.#check?.contradicts(renewed?.status)) this.#correct();
      return;
    }

    this.#state = 'suspended';
    if (this.#standsBy && outcome.problem?.code === 'instance_replaced') {
      if (!this.#isDisplaced) warn(`${this.#claim} stands by until the process that replaced it is gone`);
      this.#isDisplaced = true;
      return;
    }

    const status = outcome.problem?.status;
    const isRefused = status === 403 || (status === 401 && !this.#core.transport.rejections.areReplaceable);
    if (status === 401 && !isRefused && !this.#isUnauthenticated) {
      this.#isUnauthenticated = true;
      warn(`${this.#claim} is not renewed until its credentials are accepted: ${outcome.detail}`);
    }

    if (!isRefused && !INSTANCE_GONE.some((code) => code === outcome.problem?.code)) return;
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
    let call: Call | undefined;
    let hasWarned = false;
    for (const backoff = new Backoff(); !this.signal.aborted;) {
      try {
        await this.#register(keepAlive, (call ??= this.#registerCall()));
        return;
      } catch (error) {
        // Under a new idempotency key, a late first request could replace the registration of its own retry.
        if (isProblem(error) && [409, 410, 422].includes(error.status)) call = undefined;
        const loss = rejectionLoss(error, this.#core.transport.rejections);
        if (loss) this.#end(loss);
        if (!hasWarned && this.state !== 'ended')
          warn(`${this.#claim} is not registered again yet: ${messageOf(error)}`);
        hasWarned = true;
        await sleep(backoff.next(), [this.signal], true).catch(() => undefined);
      }
    }
  }

  #end(loss: Loss): void {
    const isRequested = loss === DEREGISTERED || loss === CLIENT_CLOSED;
    if (!isRequested && !this.signal.aborted) warn(`${this.#claim} is no longer registered: ${loss.detail}`);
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
        const query = { generation: this.#generation, keep_overrides: true };
        await this.#core.cleanUp({ method: 'DELETE', target: withQuery(this.#path, query) });
      } catch (error) {
        if (!isProblem(error, ...INSTANCE_GONE)) throw error;
      }
    };
    return (this.#deregistered ??= this.#core.track(deregister()));
  }
}
