/** Checks the arguments of public methods, which plain JavaScript can call with anything. */

import { InvalidError } from './errors.js';

const LONE_SURROGATE = /\p{Surrogate}/u;

/** Describes a wrong argument. Of an object it shows only the type, because it may hold secrets. */
export function describe(value: unknown): string {
  if (typeof value === 'string') return JSON.stringify(value.length > 80 ? `${value.slice(0, 80)}…` : value);
  if (typeof value === 'number' || typeof value === 'boolean' || value === null || value === undefined) {
    return String(value);
  }
  return `a value of type ${Object.prototype.toString.call(value).slice(8, -1)}`;
}

export function invalid(what: string, expected: string, value: unknown): InvalidError {
  return new InvalidError(`${what} must be ${expected}, but is ${describe(value)}`);
}

/** Returns `value` if it is a string that UTF-8 can represent. */
export function text(value: unknown, what: string): string {
  if (typeof value !== 'string') throw invalid(what, 'a string', value);
  if (LONE_SURROGATE.test(value)) throw invalid(what, 'valid Unicode without lone surrogates', value);
  return value;
}

export function integer(value: unknown, what: string, min = 0): number {
  if (typeof value === 'number' && Number.isSafeInteger(value) && value >= min) return value;
  throw invalid(what, min === -Infinity ? 'a safe integer' : `an integer of at least ${min}`, value);
}

export function flag(value: unknown, what: string): boolean | undefined {
  if (value === undefined || typeof value === 'boolean') return value;
  throw invalid(what, 'true or false', value);
}

export function callable(value: unknown, what: string): void {
  if (typeof value !== 'function') throw invalid(what, 'a function', value);
}

export function list<T>(value: readonly T[], what: string): readonly T[] {
  if (!Array.isArray(value)) throw invalid(what, 'an array', value);
  return value as readonly T[];
}

export function isRecord(value: unknown): value is Record<string, unknown> {
  return Object.prototype.toString.call(value) === '[object Object]';
}

/** Unlike `instanceof`, this recognizes a `Buffer` inside a sandbox such as Jest's. */
export function isBytes(value: unknown): value is Uint8Array {
  return value instanceof Uint8Array || Object.prototype.toString.call(value) === '[object Uint8Array]';
}

/** Rejects unknown options. A misspelled `fence` or `wait` would otherwise be ignored silently. */
export function checkOptions<T extends object>(options: T, known: readonly (keyof T & string)[]): void {
  if (!isRecord(options)) throw invalid('the options', 'a plain object', options);
  for (const name in options) {
    if (!(known as readonly string[]).includes(name)) {
      throw new InvalidError(`unknown option ${describe(name)}: the options are ${known.join(', ')}`);
    }
  }
  const signal = options['signal'];
  if (signal !== undefined && !(signal instanceof AbortSignal)) {
    throw invalid('signal', 'an AbortSignal', signal);
  }
}
