/** Converts between milliseconds and the duration strings of the HTTP API. */

import { invalid } from './arguments.js';

/** Milliseconds, or text with units such as `"500ms"`, `"30s"` or `"1h30m"`. */
export type Duration = number | string;

const UNITS: Record<string, number> = { ms: 1, s: 1e3, m: 6e4, h: 36e5, d: 864e5, w: 6048e5 };
const WHOLE = /^(?:\d+(?:\.\d+)?(?:ms|[smhdw]))+$/;
const PART = /([\d.]+)(ms|[smhdw])/g;

/** Returns the milliseconds of a duration string, or `undefined` if `value` is not one. */
export function parseDuration(value: unknown): number | undefined {
  if (typeof value !== 'string' || !WHOLE.test(value)) return undefined;
  let total = 0;
  for (const [, amount = '', unit = ''] of value.matchAll(PART)) total += Number(amount) * (UNITS[unit] ?? 0);
  return Math.round(total * 1e3) / 1e3;
}

/** Returns the milliseconds of the argument `what`, which can be `Infinity`. */
export function milliseconds(value: unknown, what: string): number {
  const result = typeof value === 'number' ? value : parseDuration(value);
  if (result !== undefined && result >= 0) return result;
  throw invalid(what, 'a number of milliseconds or a duration such as "30s"', value);
}

/** Like {@link milliseconds}, for a time limit. Zero is rejected, because Node's APIs use it for "no limit". */
export function timeLimit(value: unknown, what: string): number {
  const result = milliseconds(value, what);
  if (result === 0) throw invalid(what, 'longer than zero, or Infinity for no limit', value);
  return result;
}

/** Formats the argument `what` for a request, in whole milliseconds. */
export function formatDuration(value: unknown, what: string): string {
  const whole = Math.ceil(milliseconds(value, what));
  if (!Number.isSafeInteger(whole)) throw invalid(what, 'a finite duration', value);
  return `${whole}ms`;
}
