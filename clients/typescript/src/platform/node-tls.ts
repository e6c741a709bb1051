/** Loads certificates for Node's TLS, and explains its errors. */

import { createSecureContext } from 'node:tls';
import type { SecureContext } from 'node:tls';
import type { TlsOptions } from '../config.js';
import { TlsError, messageOf } from '../errors.js';
import type { Platform } from './platform.js';

/** Reads the files each time, so that new connections after a failover use renewed certificates. */
export function secureContext(tls: TlsOptions, files: Pick<Platform, 'readFile'>): SecureContext {
  const read = (path: string | undefined, what: string): string | undefined => {
    if (path === undefined) return undefined;
    const pem = files.readFile(path, what);
    if (!pem.includes('-----BEGIN')) throw new TlsError(`${what} ${path} is not in PEM format`);
    return pem;
  };
  const ca = tls.ca ?? read(tls.caFile, 'the CA file');
  const cert = tls.cert ?? read(tls.certFile, 'the certificate file');
  const key = tls.key ?? read(tls.keyFile, 'the key file') ?? cert;
  try {
    return createSecureContext({ ca, cert, key });
  } catch (error) {
    throw new TlsError(`the client certificate or its key cannot be used: ${messageOf(error)}`);
  }
}

export function tlsAdvice(error: unknown): string | undefined {
  const code = error instanceof Error && 'code' in error ? String(error.code) : '';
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
