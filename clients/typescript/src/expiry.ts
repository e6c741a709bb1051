/** The deadlines of keys. */

import { flag, invalid } from './arguments.js';
import { formatDuration } from './duration.js';
import type { Duration } from './duration.js';
import type { Query } from './transport/url.js';

export interface ExpiryOptions {
  /** Deletes the key after this time, from a second to 100 years. Unlike a `ttl`, it survives a failover unchanged. */
  expiresIn?: Duration | undefined;
  /** Deletes the key at this time. It can be the `expires_at` of an entry. */
  expiresAt?: Date | string | undefined;
}

export interface KeepExpiryOptions {
  /**
   * Keeps the key's deadline or session. If it has neither, `expiresIn` or `expiresAt` applies. Otherwise a write
   * without its own makes the key permanent.
   */
  keepExpiry?: boolean | undefined;
}

export const EXPIRY = ['expiresIn', 'expiresAt'] as const;

function formatTime(time: unknown): string {
  if (typeof time === 'string') return time;
  // Unlike `instanceof`, this recognizes a date inside a sandbox such as Jest's.
  const isDate = Object.prototype.toString.call(time) === '[object Date]';
  if (isDate && !Number.isNaN((time as Date).getTime())) return (time as Date).toISOString();
  throw invalid('expiresAt', 'a valid Date or an RFC 3339 timestamp', time);
}

/** Returns the parameters of a put, which are also the fields of a transaction's put. */
export function expiryFields({ expiresIn, expiresAt, keepExpiry }: ExpiryOptions & KeepExpiryOptions): Query {
  return {
    expires_in: expiresIn === undefined ? undefined : formatDuration(expiresIn, 'expiresIn'),
    expires_at: expiresAt === undefined ? undefined : formatTime(expiresAt),
    keep_expiry: flag(keepExpiry, 'keepExpiry') || undefined,
  };
}
