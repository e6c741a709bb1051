// Reads a key now or at a past revision, and shows its exact value.

import { ApiError } from '../../api/http.js';
import { bytes, count } from '../../ui/format.js';
import { button, facts, name, objectLink, relativeTime } from '../../ui/text.js';
import { decodeBase64, decodeText, sizeOf } from '../../ui/value.js';
import { labelOf, toText } from './address.js';

/** @typedef {Schemas['Entry']} Entry */

/** A download has begun long before its data is released. */
const DOWNLOAD_MS = 60_000;

/** Returns `null` if the key does not exist. @type {(reader: Reader, key: Uint8Array, revision?: number) => Promise<Entry | null>} */
export function readEntry(reader, key, revision) {
  return reader.find('v1/kv', { key, revision, format: 'json' });
}

/** Returns `undefined` if the revision is no longer retained. @type {(reader: Reader, key: Uint8Array, revision: number) => Promise<Entry | null | undefined>} */
export async function readPastEntry(reader, key, revision) {
  if (revision < 1) return null;
  const { revision: current } = reader;
  try {
    return await readEntry(reader, key, revision);
  } catch (error) {
    if (error instanceof ApiError && error.code === 'compacted') return undefined;
    throw error;
  } finally {
    // The past does not change, so this read does not make the screen out of date.
    reader.revision = current;
  }
}

/** Whether a change that the stream names may be to this key. @type {(key: Uint8Array, family: string, changed: string | null) => boolean} */
export function mayAffect(key, family, changed) {
  return family === 'kv' && (changed === null || changed === (toText(key) ?? changed));
}

/** Returns `null` for a binary value. @type {(entry: Entry) => string | null} */
export function textOf(entry) {
  return decodeText(decodeBase64(entry.value_base64 ?? ''));
}

/** @type {(entry: Entry) => View} */
export function entryFacts(entry) {
  return facts([
    ['Size', bytes(sizeOf(entry))],
    ['Content type', entry.content_type && name(entry.content_type)],
    ['Version', count(entry.version)],
    ['Changed at revision', entry.mod_revision],
    ['Created at revision', entry.create_revision],
    ['Session', entry.session && objectLink('sessions', entry.session)],
    ['Expires', entry.expires_at && relativeTime(entry.expires_at)],
  ]);
}

/** @type {(key: Uint8Array, entry: Entry) => View} */
export function downloadButton(key, entry) {
  return button('Download', () => {
    // With the stored content type, the browser could open the value as a page of the console's origin.
    const url = URL.createObjectURL(
      new Blob([decodeBase64(entry.value_base64 ?? '')], { type: 'application/octet-stream' }),
    );
    const download = labelOf(key).split('/').at(-1) || 'value';
    Object.assign(document.createElement('a'), { href: url, download }).click();
    setTimeout(() => URL.revokeObjectURL(url), DOWNLOAD_MS);
  });
}
