/** Converts DER, or PEM in any text encoding and layout, to the plain PEM that OpenSSL reads. */

import { Buffer } from 'node:buffer';
import { X509Certificate, createPrivateKey } from 'node:crypto';

const BEGIN = '-----BEGIN ';
/** The first byte of a DER file. */
const DER_SEQUENCE = 0x30;
const ENCRYPTED = 'it is encrypted: remove the passphrase with `openssl pkey -in FILE -out plain.key`';
const UNSIGNED = 'it is a certificate signing request: have a CA sign it first';
const WRONG_CONTENTS = new Map([
  ['ENCRYPTED PRIVATE KEY', ENCRYPTED],
  ['PKCS7', 'it is PKCS#7: extract the certificates with `openssl pkcs7 -in FILE -print_certs`'],
  ['CERTIFICATE REQUEST', UNSIGNED],
  ['NEW CERTIFICATE REQUEST', UNSIGNED],
]);

interface Section {
  readonly label: string;
  /** The text after the label, up to the next section. */
  readonly rest: string;
}

/** A `BEGIN` line with other text before it is commented out, and its section must not be trusted. */
function isCommentedOut(line: string): boolean {
  const before = line.slice(0, Math.max(line.indexOf(BEGIN), 0)).replace(/^[ \t"']+/, '');
  return before !== '' && !before.startsWith('-----END ');
}

/** Only ASCII matters in PEM. Dropping the rest covers UTF-16, byte-order marks and comments in Latin-1. */
function ascii(bytes: Uint8Array): string {
  const lines = Buffer.from(bytes.filter((byte) => byte > 0 && byte < 0x80))
    .toString()
    .split(/[\r\n]/);
  return lines
    .filter((line) => !isCommentedOut(line))
    .join('\n')
    .replace(/\\[nr]/g, '\n');
}

function sections(text: string): Section[] {
  return text
    .split(BEGIN)
    .slice(1)
    .flatMap((part) => {
      const end = part.indexOf('-----');
      return end < 0 ? [] : { label: part.slice(0, end), rest: part.slice(end + 5) };
    });
}

/** Returns no bytes if the section is damaged. */
function decode({ rest }: Section): Buffer {
  const body = rest.slice(0, Math.max(rest.indexOf('-----END '), 0)).replace(/\s/g, '');
  return Buffer.from(/^[A-Za-z0-9+/]+=*$/.test(body) ? body : '', 'base64');
}

function damaged({ label }: Section): string {
  return `its ${label} is damaged or truncated`;
}

function describeContents(text: string): string {
  const label = sections(text).at(-1)?.label;
  if (label !== undefined)
    return WRONG_CONTENTS.get(label) ?? `it does not contain one; it holds ${label.slice(0, 40)}`;
  if (text.trim() === '') return 'it is empty';
  if (text.startsWith('LS0tLS1')) return 'it is base64-encoded PEM: decode it with `base64 -d`';
  if (text.includes('-----END ')) return 'its BEGIN line is missing or commented out';
  return 'it is neither PEM nor DER; convert a .p12 or .pfx file with `openssl pkcs12 -in FILE -nodes`';
}

function certificatePem(der: Uint8Array, label = 'CERTIFICATE'): string | undefined {
  const body = Buffer.from(der)
    .toString('base64')
    .replace(/.{1,64}/g, '$&\n');
  const pem = `${BEGIN}${label}-----\n${body}-----END ${label}-----\n`;
  try {
    new X509Certificate(pem);
    return pem;
  } catch {
    return undefined;
  }
}

/** Detects the format from the content, because some programs write one format under the label of another. */
function keyPem(der: Uint8Array): string | undefined {
  for (const type of ['pkcs8', 'pkcs1', 'sec1'] as const) {
    try {
      const key = createPrivateKey({ key: Buffer.from(der), format: 'der', type });
      return key.export({ format: 'pem', type: 'pkcs8' });
    } catch (error) {
      if ((error as { code?: string }).code === 'ERR_MISSING_PASSPHRASE') throw new Error(ENCRYPTED, { cause: error });
    }
  }
  return undefined;
}

/** Returns at least one certificate, or throws the reason. `onDamage` receives the reason for skipping one. */
export function certificates(bytes: Uint8Array, onDamage: (reason: string) => void): string {
  const text = ascii(bytes);
  let found = '';
  let damage: string | undefined;
  for (const section of sections(text)) {
    if (!/^(X509 |TRUSTED )?CERTIFICATE$/.test(section.label)) continue;
    const pem = certificatePem(decode(section), section.label);
    if (pem === undefined) damage ??= damaged(section);
    else found += pem;
  }
  if (found === '' && bytes[0] === DER_SEQUENCE) found = certificatePem(bytes) ?? '';
  if (found === '') throw new Error(damage ?? describeContents(text));
  if (damage !== undefined) onDamage(damage);
  return found;
}

/** Returns the first private key, or throws the reason. */
export function privateKey(bytes: Uint8Array): string {
  const text = ascii(bytes);
  const section = sections(text).find(({ label }) => /^(RSA |EC )?PRIVATE KEY$/.test(label));
  if (section?.rest.includes(',ENCRYPTED')) throw new Error(ENCRYPTED);
  const pem = keyPem(section ? decode(section) : bytes);
  if (pem === undefined) throw new Error(section ? damaged(section) : describeContents(text));
  return pem;
}
