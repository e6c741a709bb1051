/** Builds a key's entry from the response to a raw read, whose headers have the metadata. */

import { ProtocolError } from './errors.js';
import type { Entry, Key } from './kv.js';
import { header } from './transport/call.js';
import type { Reply } from './transport/call.js';
import { Value, escapeKey, stored } from './value.js';

export function entryOf(key: Key, reply: Reply<Uint8Array>): Entry {
  const number = (name: string): number => {
    // An ETag has quotes, and a proxy that compresses the body marks it as weak.
    const digits = header(reply, name)?.match(/\d+/);
    if (digits) return Number(digits[0]);
    throw new ProtocolError(`the response to reading a key lacks the header ${name}: check any proxy`);
  };

  const contentType = header(reply, 'content-type') ?? 'application/octet-stream';
  const session = header(reply, 'coracle-session');
  const expiresAt = header(reply, 'coracle-expires-at');
  const entry = {
    ...keyFields(key),
    value: stored(ownBytes(reply.data), contentType),
    content_type: contentType,
    create_revision: number('coracle-create-revision'),
    // A proxy may remove or change the ETag.
    mod_revision: number(header(reply, 'coracle-mod-revision') ? 'coracle-mod-revision' : 'etag'),
    version: number('coracle-version'),
    ...(session !== undefined && { session }),
    ...(expiresAt !== undefined && { expires_at: expiresAt }),
  };
  return entry;
}

function keyFields(key: Key): Pick<Entry, 'key' | 'key_base64'> {
  if (typeof key === 'string') return { key };
  try {
    return { key: new Value(key).text() };
  } catch {
    return { key: escapeKey(key), key_base64: key.toBase64() };
  }
}

/** Returns a plain array with a buffer of its own. A body can be a `Buffer` that shares its memory. */
function ownBytes(body: Uint8Array): Uint8Array {
  return body.byteLength === body.buffer.byteLength ? new Uint8Array(body.buffer) : new Uint8Array(body);
}
