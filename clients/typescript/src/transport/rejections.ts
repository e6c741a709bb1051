/**
 * Decides how long background work outlasts a 401. An operator may revoke a credential before its replacement is in
 * the file (`docs/internals/design/clients.md`).
 */

import { now } from '../clock.js';
import type { Settings } from '../config.js';
import { warn } from '../log.js';
import type { Call, Failure, Reply } from './call.js';

const GRACE = 10_000;
/** A waiting request that lasted this long had been accepted, whatever ended it. */
const ACCEPTED_AFTER = 1000;

export class Rejections {
  /** Whether a file or a login can replace the credentials. Only then do registrations and local copies outlast a 401. */
  readonly areReplaceable: boolean;
  readonly #isFromFile: boolean;
  #wasAccepted = false;
  #since: number | undefined;
  #latest = 0;

  constructor({ auth, tls }: Settings) {
    const hasToken = (auth.token ?? auth.tokenFile ?? auth.user) !== undefined;
    this.#isFromFile = (hasToken ? (auth.tokenFile ?? auth.passwordFile) : tls.certFile) !== undefined;
    this.areReplaceable = this.#isFromFile || auth.user !== undefined;
  }

  /** Whether the latest 401 may be over soon. For a client that was never accepted, it is a configuration error. */
  get mayPass(): boolean {
    return this.#isFromFile && this.#wasAccepted && this.#latest - (this.#since ?? Infinity) < GRACE;
  }

  /** Records the outcome of an attempt. `started` matters only for a call that waits. */
  record(call: Call, outcome: Reply | Failure, started: number): void {
    const status = outcome.ok ? outcome.status : (outcome.problem?.status ?? 500);
    const hasWaited = status === 401 && call.wait && now() - started > ACCEPTED_AFTER;
    if (status === 401 ? hasWaited : status < 500 && status !== 429) {
      this.#wasAccepted = true;
      this.#since = undefined;
    }
    if (outcome.ok || status !== 401) return;
    this.#latest = now();
    if (this.#since === undefined && this.#wasAccepted && this.#isFromFile) {
      warn(`the credentials were rejected, and their file has no replacement yet: ${outcome.detail}`);
    }
    this.#since ??= this.#latest;
  }
}
