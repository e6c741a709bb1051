/** The client's settings, from options and `CORACLE_*` environment variables. */

import { platform } from '#platform';
import { callable, checkOptions, flag, invalid, text } from './arguments.js';
import { timeLimit } from './duration.js';
import type { Duration } from './duration.js';
import { InvalidError } from './errors.js';
import { isPemData } from './transport/credential-files.js';
import { parseEndpoints } from './transport/url.js';

/** Certificates and keys, as PEM text or as the path of a PEM or DER file. Only Node supports them. */
export interface TlsOptions {
  /** The CA certificates to trust instead of Node's. */
  ca?: string | undefined;
  /** Like `ca`. Default: `CORACLE_CACERT`. */
  caFile?: string | undefined;
  /** The client certificate, for mutual TLS. */
  cert?: string | undefined;
  /** Like `cert`. Default: `CORACLE_CERT`. */
  certFile?: string | undefined;
  /** The private key, unless it is in the same PEM text as the certificate. */
  key?: string | undefined;
  /** Like `key`. Default: `CORACLE_KEY`. */
  keyFile?: string | undefined;
}

export interface ClientOptions {
  /**
   * The nodes' URLs. In a web page, a path such as `/coracle` is relative to the page.
   * Default: `CORACLE_URL`, else `http://127.0.0.1:7070` or a web page's origin.
   */
  url?: string | readonly string[] | undefined;
  /** An access token. The first of `token`, `user` and `tokenFile` is used. Default: `CORACLE_TOKEN`. */
  token?: string | undefined;
  /** A file with an access token. It is read again after a 401. Default: `CORACLE_TOKEN_FILE`. */
  tokenFile?: string | undefined;
  /** The user to log in as. Default: `CORACLE_USER`. */
  user?: string | undefined;
  password?: string | undefined;
  /** A file with the user's password. Default: `CORACLE_PASSWORD_FILE`. */
  passwordFile?: string | undefined;
  tls?: TlsOptions | undefined;
  /** The time limit of a call with all its retries, on top of its `wait`. Default: `CORACLE_TIMEOUT` or 30 s. */
  timeout?: Duration | undefined;
  /** The time limit of one attempt, on top of its `wait`. Default: 6 s. */
  attemptTimeout?: Duration | undefined;
  /**
   * Where sessions, deliveries and registrations are renewed. With `thread`, a worker thread renews them, so
   * they outlast a blocked event loop, and also a process that hangs. Default: `event-loop`.
   */
  keepAlive?: 'event-loop' | 'thread' | undefined;
  /** Returns the W3C `traceparent` for the current call, if it is traced. */
  traceparent?: (() => string | undefined) | undefined;
  /** Whether concurrent sends and publishes share requests under load. Default: `true`. */
  combineSends?: boolean | undefined;
  /** The variables to read instead of `process.env`. Pass `{}` to ignore the environment. */
  env?: Readonly<Record<string, string | undefined>> | undefined;
}

export type AuthSettings = Pick<ClientOptions, 'token' | 'tokenFile' | 'user' | 'password' | 'passwordFile'>;

/** Validated settings. They are plain data, so that a worker thread can receive them. */
export interface Settings {
  readonly endpoints: readonly string[];
  readonly auth: AuthSettings;
  readonly tls: TlsOptions;
  readonly timeout: number;
  readonly attemptTimeout: number;
}

type Variables = (name: string) => string | undefined;

const AUTH = ['token', 'tokenFile', 'user', 'password', 'passwordFile'] as const;
const TLS = ['ca', 'caFile', 'cert', 'certFile', 'key', 'keyFile'] as const;
const OTHER = ['url', 'tls', 'timeout', 'attemptTimeout', 'keepAlive', 'traceparent', 'combineSends', 'env'] as const;

export function resolveSettings(options: ClientOptions): Settings {
  checkOptions(options, [...OTHER, ...AUTH]);
  if (options.traceparent !== undefined) callable(options.traceparent, 'traceparent');
  flag(options.combineSends, 'combineSends');
  if (![undefined, 'event-loop', 'thread'].includes(options.keepAlive)) {
    throw invalid('keepAlive', '"event-loop" or "thread"', options.keepAlive);
  }

  const env = options.env ?? platform.env;
  const variable: Variables = (name) => {
    const value = env[`CORACLE_${name}`];
    if (value === undefined || value === '') return undefined;
    // Ignoring it would silently connect to the default URL, or without credentials.
    if (value.trim() === '') throw new InvalidError(`CORACLE_${name} contains only whitespace: set or unset it`);
    return value.trim();
  };

  // As on the command line, a bare number in the environment means seconds.
  const timeout = variable('TIMEOUT')?.replace(/^[\d.]+$/, '$&s');
  const page = platform.pageUrl();
  const defaultUrl = page === undefined ? 'http://127.0.0.1:7070' : new URL(page).origin;
  return {
    endpoints: parseEndpoints(options.url ?? variable('URL') ?? defaultUrl, page),
    auth: resolveAuth(options, variable),
    tls: resolveTls(options.tls ?? {}, variable),
    timeout: timeLimit(options.timeout ?? timeout ?? '30s', 'timeout (CORACLE_TIMEOUT)'),
    attemptTimeout: timeLimit(options.attemptTimeout ?? '6s', 'attemptTimeout'),
  };
}

function checkSecrets<T extends object>(settings: T, names: readonly (keyof T & string)[]): void {
  for (const name of names) {
    const value = settings[name];
    if (value !== undefined && (typeof value !== 'string' || value === '')) {
      throw new InvalidError(`${name} must be a string that is not empty`);
    }
  }
}

function resolveAuth(options: ClientOptions, variable: Variables): AuthSettings {
  checkSecrets(options, AUTH);
  let { token, tokenFile, user, passwordFile } = options;
  const { password } = options;
  if (AUTH.every((name) => options[name] === undefined)) {
    token = variable('TOKEN');
    if (token === undefined) user = variable('USER');
    if ((token ?? user) === undefined) tokenFile = variable('TOKEN_FILE');
  }
  // As on the command line, the first of token, user and token file wins.
  if (token !== undefined) return { token: checkToken(token) };
  if (user !== undefined) tokenFile = undefined;
  if (user !== undefined && password === undefined) passwordFile ??= variable('PASSWORD_FILE');
  if ([password, passwordFile].filter(Boolean).length !== (user === undefined ? 0 : 1)) {
    throw new InvalidError('a login needs user, and either password or passwordFile (CORACLE_PASSWORD_FILE)');
  }
  if (user !== undefined) text(user, 'user');
  return { tokenFile, user, password, passwordFile };
}

/** Returns the token without surrounding whitespace. The error does not show it. */
function checkToken(token: string): string {
  if (/^[!-~]+$/.test(token.trim())) return token.trim();
  throw new InvalidError('the token is empty, or is not one word of ASCII');
}

function resolveTls(options: TlsOptions, variable: Variables): TlsOptions {
  checkOptions(options, TLS);
  checkSecrets(options, TLS);

  const tls = { ...options };
  for (const name of ['ca', 'cert', 'key'] as const) {
    if (tls[name] && tls[`${name}File`]) throw new InvalidError(`set only one of ${name} and ${name}File`);
    if (tls[name]?.includes('-----BEGIN') === false) {
      throw new InvalidError(`tls.${name} must be PEM text: for a path, use tls.${name}File`);
    }
    if (isPemData(tls[`${name}File`] ?? '')) {
      throw new InvalidError(`tls.${name}File must be a file name, but got PEM data: use tls.${name}`);
    }
  }

  if (!tls.ca) tls.caFile ??= variable('CACERT');
  if (!tls.cert && !tls.certFile) {
    tls.certFile = variable('CERT');
    if (!tls.key) tls.keyFile ??= variable('KEY');
  }
  if ((tls.key ?? tls.keyFile) && !(tls.cert ?? tls.certFile)) {
    throw new InvalidError('a private key needs its certificate: set tls.cert or tls.certFile (CORACLE_CERT)');
  }
  return tls;
}
