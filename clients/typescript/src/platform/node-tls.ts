/** Loads certificates for Node's TLS, and explains its errors. */

import { Buffer } from 'node:buffer';
import { createSecureContext } from 'node:tls';
import type { SecureContext } from 'node:tls';
import type { TlsOptions } from '../config.js';
import { TlsError, messageOf } from '../errors.js';
import { warn } from '../log.js';
import type { CredentialFiles } from '../transport/credential-files.js';
import { AddressBook } from './node-addresses.js';
import { certificates, privateKey } from './node-pem.js';
import { NodePool } from './node-pool.js';
import type { AddressChoice, Connector, Pool } from './platform.js';

interface Source {
  /** Names the file or option in errors. */
  readonly name: string;
  readonly bytes: Uint8Array;
}

type Sources = readonly [ca: Source | undefined, cert: Source | undefined, key: Source | undefined];

const FORMAT_HINT =
  'use PEM in ASCII or DER, and a key without a passphrase; convert a file with `openssl x509`, `openssl pkey` or ' +
  '`openssl pkcs12 -nodes`';

function convert(source: Source | undefined, what: string, parse: typeof certificates): string | Buffer | undefined {
  try {
    return source && parse(Buffer.from(source.bytes));
  } catch (error) {
    throw new TlsError(`cannot use ${what} in ${source?.name ?? ''}: ${messageOf(error)}; ${FORMAT_HINT}`);
  }
}

function secureContext(sources: Sources): SecureContext {
  const ca = convert(sources[0], 'the CA certificate', certificates);
  const cert = convert(sources[1], 'the client certificate', certificates);
  const key = convert(sources[2] ?? sources[1], 'the private key', privateKey);
  try {
    // As with the CLI, the trusted certificate can be an intermediate CA or the server's own.
    return createSecureContext({ ca, cert, key, allowPartialTrustChain: ca !== undefined });
  } catch (error) {
    throw new TlsError(`the client certificate or its key cannot be used: ${messageOf(error)}`);
  }
}

export class NodeConnector implements Connector {
  version = 0;
  readonly #tls: TlsOptions;
  readonly #addresses = new AddressBook();
  readonly #files: CredentialFiles;
  #loaded: { readonly sources: Sources; readonly context: SecureContext } | undefined;
  #problem: string | undefined;

  constructor(tls: TlsOptions, files: CredentialFiles) {
    this.#tls = tls;
    this.#files = files;
  }

  get mostAddresses(): number {
    return this.#addresses.most;
  }

  /** Reads the files each time, so that new connections after a failover use renewed certificates. */
  createPool(endpoint: string, address: AddressChoice): Pool {
    const lookup = this.#addresses.lookupFrom(address);
    const url = new URL(endpoint);
    if (url.protocol !== 'https:') return new NodePool(url, undefined, lookup, address);
    this.reload();
    if (!this.#loaded) {
      const sources = this.#read();
      this.#loaded = { sources, context: secureContext(sources) };
    }
    return new NodePool(url, this.#loaded.context, lookup, address);
  }

  reload(): void {
    if (!this.#loaded) return;
    const old = this.#loaded.sources;
    try {
      const sources = this.#read();
      const isSame = (source: Source | undefined, at: number): boolean =>
        !source || Buffer.compare(source.bytes, old[at]?.bytes ?? source.bytes) === 0;
      if (sources.every(isSame)) return;
      this.#loaded = { sources, context: secureContext(sources) };
      this.#problem = undefined;
      this.version++;
    } catch (error) {
      if (messageOf(error) !== this.#problem) warn(`the earlier TLS files stay in use: ${messageOf(error)}`);
      this.#problem = messageOf(error);
    }
  }

  #read(): Sources {
    const read = (option: 'ca' | 'cert' | 'key', what: string): Source | undefined => {
      const [text, path] = [this.#tls[option], this.#tls[`${option}File`]];
      if (text !== undefined) return { name: `tls.${option}`, bytes: Buffer.from(text) };
      return path === undefined ? undefined : { name: path, bytes: this.#files.tls(path, what) };
    };
    return [read('ca', 'the CA file'), read('cert', 'the certificate file'), read('key', 'the key file')];
  }
}

export function tlsAdvice(error: unknown): string | undefined {
  const code = String((error as { code?: unknown } | undefined)?.code);
  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID') return "use a host name that is in the server's certificate";
  if (/^ERR_SSL_.*ALERT/.test(code)) {
    return 'set tls.certFile and tls.keyFile (CORACLE_CERT, CORACLE_KEY) to a certificate that the server accepts';
  }
  if (/CERT|^UNABLE_TO_VERIFY|^INVALID_(CA|PURPOSE)/.test(code)) {
    return "check the server's certificate, and set tls.caFile (CORACLE_CACERT) to its CA";
  }
  if (code === 'EPROTO' || code.startsWith('ERR_SSL_')) {
    return 'check that the port uses TLS, and otherwise use http://';
  }
  return undefined;
}
