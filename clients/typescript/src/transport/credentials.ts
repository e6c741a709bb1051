/** Provides the bearer token: a fixed one, one from a file, or one from a login. */

import { platform } from '#platform';
import { now } from '../clock.js';
import { checkToken } from '../config.js';
import type { AuthSettings } from '../config.js';
import { parseDuration } from '../duration.js';
import { messageOf } from '../errors.js';
import type { LoggedIn } from '../generated/types.js';
import type { Call, Failure, Reply } from './call.js';

type Send = (call: Call) => Promise<Reply | Failure>;

export class Credentials {
  readonly #settings: AuthSettings;
  #token: string | undefined;
  #renewAt = Infinity;
  #pending: Promise<string | Failure> | undefined;

  constructor(settings: AuthSettings) {
    this.#settings = settings;
    this.#token = settings.token;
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
  renew(send: Send, rejected?: string): Promise<string | Failure> {
    const token = this.token;
    if (token !== undefined && token !== rejected) return Promise.resolve(token);
    this.#pending ??= this.#obtain(send).finally(() => (this.#pending = undefined));
    return this.#pending;
  }

  async #obtain(send: Send): Promise<string | Failure> {
    const { tokenFile, user, password, passwordFile } = this.#settings;
    let secret = password;
    try {
      if (tokenFile !== undefined) {
        const content = platform.readFile(tokenFile, 'the token file');
        return (this.#token = checkToken(content, `the token file ${tokenFile}`));
      }
      if (passwordFile !== undefined) {
        secret = platform.readFile(passwordFile, 'the password file').replace(/[\r\n]+$/, '');
      }
    } catch (error) {
      return { ok: false, type: 'invalid', detail: messageOf(error), effect: 'none', action: 'stop' };
    }
    const outcome = await send({
      method: 'POST',
      target: '/v1/auth/login',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ user, password: secret }),
      // The call that needs this login has not been sent, so a failure has no effect on it.
      kind: 'read',
      background: true,
    });
    if (!outcome.ok) return outcome;
    const { token, valid_for } = outcome.data as Partial<LoggedIn>;
    if (typeof token !== 'string' || !/^[!-~]+$/.test(token)) {
      const detail = 'the login response contains no token';
      return { ok: false, type: 'protocol', detail, effect: 'none', action: 'stop' };
    }
    // Log in again early, so that a wait does not start with a token that is about to expire.
    this.#renewAt = outcome.sent + (parseDuration(valid_for) ?? Infinity) * 0.9;
    return (this.#token = token);
  }
}
