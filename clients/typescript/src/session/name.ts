/** Builds the default names of sessions. */

import { platform } from '#platform';

/** Returns `PROGRAM@HOST/PID`. Other clients can read it, so it has no arguments and no lock names. */
export function defaultSessionName(): string {
  return platform.processName().replace(/[\p{Cc}\p{Cs}]/gu, '?');
}
