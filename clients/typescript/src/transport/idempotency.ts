/** Generates idempotency keys and other unique names. */

const HEX = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, '0'));
// `crypto.randomUUID` is missing on pages that are served without TLS, and a call per key would be slow.
const random = new Uint8Array(2560);
let used = random.length;

/** Returns a version 7 UUID that is dated `time`, in Unix milliseconds. */
export function uuid(time = Date.now()): string {
  if (used === random.length) {
    crypto.getRandomValues(random);
    used = 0;
  }
  let digits = '';
  for (const end = used + 10; used < end; used++) digits += HEX[random[used] ?? 0] ?? '';
  const date = Math.max(time, 0).toString(16).padStart(12, '0');
  const variant = (8 + (parseInt(digits.charAt(3), 16) & 3)).toString(16);
  const tail = `7${digits.slice(0, 3)}-${variant}${digits.slice(4, 7)}-${digits.slice(7, 19)}`;
  return `${date.slice(0, 8)}-${date.slice(8)}-${tail}`;
}

/** Dates keys so that the cluster accepts them, even if the local clock is behind. */
export class IdempotencyKeys {
  #notBefore = 0;

  next(): string {
    return uuid(Math.max(Date.now(), this.#notBefore));
  }

  /** Dates all later keys after `forgottenUntil`, a timestamp. Returns false if it is not one. */
  advancePast(forgottenUntil: unknown): boolean {
    const time = typeof forgottenUntil === 'string' ? Date.parse(forgottenUntil) : NaN;
    if (Number.isNaN(time)) return false;
    // The cluster keeps forgetting, so a key that is only just late enough could expire on its way.
    this.#notBefore = Math.max(this.#notBefore, time + 60_000);
    return true;
  }
}
