/** Reads tokens, passwords and TLS files as the CLI does. No error shows a secret that was given as a path. */

import { platform } from '#platform';
import type { Settings } from '../config.js';
import { InvalidError, messageOf } from '../errors.js';

/** The contents of the files that can be read only once, by path. */
export type Pipes = Map<string, Uint8Array>;

const MAX_SECRET_BYTES = 16 * 1024;
const MAX_TLS_BYTES = 16 * 1024 * 1024;
const EXPLICIT_PATH = /^([/.~\\]|[a-z]:[/\\])/i;
const decoder = new TextDecoder('utf-8', { fatal: true });

export function isPemData(path: string): boolean {
  return path.includes('-----BEGIN') || path.startsWith('LS0tLS1');
}

/** Returns the only line of a token or password file. */
function secretIn(bytes: Uint8Array): string {
  if (bytes.length > MAX_SECRET_BYTES) throw new Error('it is longer than 16 KiB');
  let text: string | undefined;
  try {
    if (!bytes.includes(0)) text = decoder.decode(bytes);
  } catch {
    // It is reported below, together with UTF-16.
  }
  if (text === undefined) throw new Error('it is not UTF-8');
  const lines = text.split(/[\r\n]/).filter(Boolean);
  const [line, second] = lines.length === 1 ? lines : lines.filter((it) => it.trim() !== '');
  if (line === undefined) throw new Error('it is empty');
  if (second !== undefined) throw new Error('it has several lines');
  return line;
}

function tokenIn(bytes: Uint8Array): string {
  const token = secretIn(bytes).trim();
  if (!/^[!-~]+$/.test(token)) throw new Error('it is not one word of ASCII');
  return token;
}

/** Each method throws an `InvalidError` if the file is unusable. */
export class CredentialFiles {
  readonly #pipes: Pipes;

  constructor(pipes: Pipes = new Map()) {
    this.#pipes = pipes;
  }

  token(path: string): string {
    return this.#secret(path, 'the token file', tokenIn);
  }

  password(path: string): string {
    return this.#secret(path, 'the password file', secretIn);
  }

  tls(path: string, what: string): Uint8Array {
    return this.#read(path, what, MAX_TLS_BYTES, !/[\r\n]/.test(path));
  }

  /** Reads the configured pipes now, so that another thread can have their contents too. */
  pipes({ auth, tls, endpoints }: Settings): Pipes {
    const usesTls = endpoints.some((endpoint) => endpoint.startsWith('https:'));
    for (const path of [
      auth.tokenFile,
      auth.passwordFile,
      ...(usesTls ? [tls.caFile, tls.certFile, tls.keyFile] : []),
    ]) {
      try {
        if (path !== undefined) this.#read(path, 'a file', MAX_TLS_BYTES, false);
      } catch {
        // The first request reports it.
      }
    }
    return this.#pipes;
  }

  #secret(path: string, what: string, parse: (bytes: Uint8Array) => string): string {
    const bytes = this.#read(path, what, MAX_SECRET_BYTES, EXPLICIT_PATH.test(path));
    try {
      return parse(bytes);
    } catch (error) {
      throw new InvalidError(`cannot use ${what} ${path}: ${messageOf(error)}`);
    }
  }

  #read(path: string, what: string, limit: number, isSafeToShow: boolean): Uint8Array {
    if (isPemData(path)) throw new InvalidError(`cannot read ${what}: expected a file name, but got PEM data`);
    const known = this.#pipes.get(path);
    if (known) return known;
    const file = platform.readFile(path, limit + 1);
    if ('problem' in file) {
      throw new InvalidError(
        isSafeToShow || file.exists
          ? `cannot read ${what} ${path}: ${file.problem}`
          : `cannot read ${what}: ${file.problem}; the name is not shown, because it may be the secret itself`,
      );
    }
    if (!file.isRegular) this.#pipes.set(path, file.bytes);
    return file.bytes;
  }
}
