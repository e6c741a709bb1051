/** Provides the bearer token: a fixed one, one from a file, or one from a login. */

import { now } from '../clock.js';
import type { AuthSettings } from '../config.js';
import { parseDuration } from '../duration.js';
import { messageOf } from '../errors.js';
import type { LoggedIn } from '../generated/types.js';
import type { Call, Failure, Reply } from './call.js';
import type { CredentialFiles } from './credential-files.js';

export interface Login {
  /** Calls share a login only on the same route, so that a frozen node does not hold up those that have left it. */
  readonly route: object;
  readonly isBackground: boolean;
  send(call: Call): Promise<Reply | Failure>;
}

/** Wrong passwords throttle the user's logins, so background work does not repeat one for this long. */
const REJECTED_PASSWORD_PAUSE = 30_000;

export class Credentials {
  readonly #settings: AuthSettings;
  readonly #files: CredentialFiles;
  #token: string | undefined;
  #renewAt = Infinity;
  #pending: { readonly route: object; readonly token: Promise<string | Failure> } | undefined;
  #password: string | undefined;
  #rejected: { readonly password: string | undefined; readonly until: number; readonly failure: Failure } | undefined;

  constructor(settings: AuthSettings, files: CredentialFiles) {
    this.#settings = settings;
    this.#files = files;
    this.#token = settings.token;
    this.#password = settings.password;
  }

  /** Whether a token that was rejected can be replaced. */
  get isRenewable(): boolean {
    return this.#settings.tokenFile !== undefined || this.#settings.user !== undefined;
  }

  /** The token to send. `undefined` means that there is none, or that {@link renew} must obtain one. */
  get token(): string | undefined {
    return this.#renewAt === Infinity || now() < this.#renewAt ? this.#token : undefined;
  }

  /** Obtains the first token, or a replacement for the `rejected` one. Concurrent calls share one login. */
  renew(login: Login, rejected?: string): Promise<string | Failure> {
    const token = this.token;
    if (token !== undefined && token !== rejected) return Promise.resolve(token);
    if (this.#pending?.route !== login.route) {
      const obtained = this.#obtain(login).finally(() => {
        if (this.#pending?.token === obtained) this.#pending = undefined;
      });
      this.#pending = { route: login.route, token: obtained };
    }
    return this.#pending.token;
  }

  async #obtain(login: Login): Promise<string | Failure> {
    const { tokenFile, user, passwordFile } = this.#settings;
    try {
      if (tokenFile !== undefined) return (this.#token = this.#files.token(tokenFile));
      if (passwordFile !== undefined) this.#password = this.#files.password(passwordFile);
    } catch (error) {
      // A file that is being replaced can be missing or empty for a moment, so the earlier password stays.
      if (this.#password === undefined) {
        return { ok: false, type: 'invalid', detail: messageOf(error), effect: 'none', action: 'stop' };
      }
    }

    const [password, rejected] = [this.#password, this.#rejected];
    if (login.isBackground && rejected && rejected.password === password && now() < rejected.until)
      return rejected.failure;

    const outcome = await login.send({
      method: 'POST',
      target: '/v1/auth/login',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ user, password }),
      // The call that needs this login has not been sent, so a failure has no effect on it.
      kind: 'read',
      background: true,
    });
    if (!outcome.ok) {
      if (outcome.problem?.status === 401) {
        this.#rejected = { password, until: now() + REJECTED_PASSWORD_PAUSE, failure: outcome };
      }
      return outcome;
    }

    this.#rejected = undefined;
    const { token, valid_for } = outcome.data as Partial<LoggedIn>;
    if (typeof token !== 'string' || !/^[!-~]+$/.test(token)) {
      const detail = 'the login response contains no token';
      return { ok: false, type: 'protocol', detail, effect: 'none', action: 'stop' };
    }

    // Log in again early, so that a wait does not start with a token that is about to expire.
    this.#renewAt = outcome.sent + (parseDuration(valid_for) ?? Infinity) * 0.9;
    this.#token = token;
    return token;
  }
}
