/** Builds the default names of sessions. */

import { platform } from '#platform';

/** A character has up to four bytes, and servers accept 512. */
const MAX_CHARACTERS = 128;

/** Returns `PROGRAM@HOST/PID PURPOSE`. The purpose is the object at the API path `path`, such as `locks/deploy`. */
export function defaultSessionName(path = ''): string {
  const object = /^\/v1\/([^/?]+\/[^/?]+(?:\/subscriptions\/[^/?]+)?)/.exec(path)?.[1] ?? '';
  const name = `${platform.processName()} ${decodeURIComponent(object)}`.trimEnd().replace(/[\p{Cc}\p{Cs}]/gu, '?');
  return Array.from(name).slice(0, MAX_CHARACTERS).join('');
}
