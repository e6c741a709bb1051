// Formats numbers, sizes and times for people.

import { serverNow } from '../api/clock.js';

const UNIT_MS = new Map([
  ['ms', 1],
  ['s', 1000],
  ['m', 60_000],
  ['h', 3_600_000],
  ['d', 86_400_000],
]);
const GROUPED = new Intl.NumberFormat('en-US');
const RATE = new Intl.NumberFormat('en-US', { maximumSignificantDigits: 2 });

/**
 * Groups the digits of an integer. An integer too large for a JavaScript number arrives as a string, and stays exact.
 * @type {(number: number | string) => string}
 */
export function count(number) {
  return GROUPED.format(typeof number === 'string' ? BigInt(number) : Math.round(number));
}

/**
 * Returns a count with its noun, such as `1 lock` or `1,200 locks`.
 * @type {(number: number, one: string, many?: string) => string}
 */
export function plural(number, one, many = `${one}s`) {
  return `${count(number)} ${number === 1 ? one : many}`;
}

/** @type {(rate: number) => string} */
export function perSecond(rate) {
  return `${RATE.format(rate)}/s`;
}

/** @type {(size: number) => string} */
export function bytes(size) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  const power = Math.min(units.length - 1, Math.floor(Math.log2(Math.max(size, 1)) / 10));
  const scaled = size / 1024 ** power;
  return `${power > 0 && scaled < 10 ? scaled.toFixed(1) : count(scaled)} ${units[power]}`;
}

/**
 * Formats milliseconds with a precision that suits their size, such as `40 s`, `12 min` or `3 h 5 min`.
 * @type {(ms: number) => string}
 */
export function duration(ms) {
  const seconds = Math.floor(Math.max(ms, 0) / 1000);
  const [minutes, hours] = [Math.floor(seconds / 60), Math.floor(seconds / 3600)];
  if (seconds < 120) return `${seconds} s`;
  if (minutes < 120) return `${minutes} min`;
  if (hours < 48) return minutes % 60 === 0 ? `${hours} h` : `${hours} h ${minutes % 60} min`;
  return plural(Math.floor(hours / 24), 'day');
}

/**
 * Converts one of the API's durations, such as `1m30.5s`, to milliseconds.
 * @type {(text: string) => number}
 */
export function durationMs(text) {
  const parts = [...text.matchAll(/([\d.]+)(ms|s|m|h|d)/g)];
  return parts.reduce((sum, [, number, unit = '']) => sum + Number(number) * (UNIT_MS.get(unit) ?? 0), 0);
}

/**
 * Returns the milliseconds since one of the API's timestamps, by the server's clock. They are negative for the future.
 * @type {(time: string) => number}
 */
export function elapsed(time) {
  return serverNow() - Date.parse(time);
}

/**
 * Returns the local time of day, preceded by the date unless that is today.
 * @type {(time: string) => string}
 */
export function clockTime(time) {
  const date = new Date(time);
  const ofDay = date.toTimeString().slice(0, 8);
  if (date.toDateString() === new Date(serverNow()).toDateString()) return ofDay;
  const [month, day] = [date.getMonth() + 1, date.getDate()].map((part) => String(part).padStart(2, '0'));
  return `${date.getFullYear()}-${month}-${day} ${ofDay}`;
}

/**
 * Converts a local time, typed as `clockTime` prints it, to RFC 3339. A time without a date is the latest one that has
 * passed. Any other text is returned unchanged, for the server to parse or reject. By default the result is the end of its
 * second, so that a range up to it includes the events that are displayed with that second.
 * @type {(text: string, milliseconds?: number) => string}
 */
export function parseClockTime(text, milliseconds = 999) {
  const match = /^(?:(\d{4})-(\d\d)-(\d\d)[ T])?([01]?\d|2[0-3]):([0-5]\d)(?::([0-5]\d))?$/.exec(text);
  if (!match) return text;
  const [, year, month, day, hours, minutes, seconds] = match;
  const date = new Date(serverNow());
  if (year) date.setFullYear(Number(year), Number(month) - 1, Number(day));
  // `Date` turns a day that does not exist into one of another month.
  if (year && date.getMonth() !== Number(month) - 1) return text;
  date.setHours(Number(hours), Number(minutes), Number(seconds ?? 0), milliseconds);
  if (!year && date.getTime() > serverNow() + 999) date.setDate(date.getDate() - 1);
  return date.toISOString();
}

/**
 * Shortens text to `limit` UTF-16 units, without splitting a surrogate pair.
 * @type {(text: string, limit: number) => string}
 */
export function shorten(text, limit) {
  return text.length <= limit ? text : `${text.slice(0, limit - 1).replace(/[\ud800-\udbff]$/, '')}…`;
}
