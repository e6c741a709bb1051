/** Has Node parse certificates and keys, and returns them as PEM, which is the only form that its TLS accepts. */

import type { Buffer } from 'node:buffer';
import { X509Certificate, createPrivateKey } from 'node:crypto';

const BEGIN = '-----BEGIN ';

/** Throws if there is no certificate, or a damaged one. Node's TLS would skip that and all later ones silently. */
export function certificates(bytes: Buffer): string | Buffer {
  const first = new X509Certificate(bytes);
  if (first.raw.equals(bytes)) return first.toString();

  const text = bytes.toString('latin1');
  if (text.includes('\0') || /^[ \t]+-----BEGIN /m.test(text)) throw new Error('a section is indented or binary');
  for (const { index } of text.matchAll(/^-----BEGIN CERTIFICATE-----/gm)) {
    new X509Certificate(bytes.subarray(index));
  }
  // Unlike a parsed certificate, the text keeps any mark that it is distrusted.
  return bytes;
}

/** Returns the first private key, or throws. */
export function privateKey(key: Buffer): string | Buffer {
  const format = key.includes(BEGIN) ? 'pem' : 'der';
  const failures = [];
  // A DER key does not name its type.
  for (const type of ['pkcs8', 'pkcs1', 'sec1'] as const) {
    try {
      return createPrivateKey({ key, format, type }).export({ format: 'pem', type: 'pkcs8' });
    } catch (error) {
      failures.push(error);
    }
  }
  throw failures[0];
}
