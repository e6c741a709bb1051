/** A monotonic clock that also counts the time that the machine was suspended, and timers on that clock. */

import { platform } from '#platform';
import { abortError, isAborted, onAbort } from './abort.js';
import type { Signals } from './abort.js';

const TICK = 200;
/** `setTimeout` fires at once for longer delays. */
export const MAX_DELAY = 2 ** 31 - 1;
/** The difference between the wall clock and the monotonic clock that counts as a jump. */
const JUMP = 50;

let lastMonotonic = performance.now();
let lastWall = Date.now();
let suspended = 0;
const bootOffset = (platform.bootTime() ?? 0) - lastMonotonic;

/** Returns milliseconds since an arbitrary origin. */
export function now(): number {
  const monotonic = performance.now();
  const wall = Date.now();
  const drift = wall - lastWall - (monotonic - lastMonotonic);
  lastMonotonic = monotonic;
  lastWall = wall;
  if (Math.abs(drift) > JUMP) {
    // Only the boot clock can tell a suspend from a wall clock that was set. Without it, assume a suspend.
    const boot = platform.bootTime();
    suspended = Math.max(suspended, boot === undefined ? suspended + drift : boot - monotonic - bootOffset);
  }
  return monotonic + suspended;
}

const alarms = new Set<Alarm>();
let ticker: ReturnType<typeof setInterval> | undefined;
let lastTick = 0;
let suspendedAtTick = 0;
let stall = { length: 0, end: 0 };

function noteStall(): void {
  const length = performance.now() - lastTick - TICK;
  lastTick = performance.now();
  if (length > TICK) stall = { length, end: now() };
}

function tick(): void {
  noteStall();
  now();
  if (suspended === suspendedAtTick) return;
  suspendedAtTick = suspended;
  for (const alarm of [...alarms]) alarm.rearm();
}

/** Returns the length of the event loop's latest stall if it ended after `since`, or 0. Needs a set alarm. */
export function stallSince(since: number): number {
  if (ticker) noteStall();
  return stall.end > since ? stall.length : 0;
}

/** A timer for a time of {@link now}. It fires within 200 ms after a suspend, and keeps no process alive. */
export class Alarm {
  readonly #callback: () => void;
  #timer: ReturnType<typeof setTimeout> | undefined;
  #at = Infinity;

  constructor(callback: () => void) {
    this.#callback = callback;
  }

  set(at: number): void {
    this.#at = at;
    alarms.add(this);
    if (!ticker) {
      lastTick = performance.now();
      ticker = setInterval(tick, TICK);
      platform.unref(ticker);
    }
    this.rearm();
  }

  rearm(): void {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(this.#fire, Math.min(Math.max(Math.ceil(this.#at - now()), 0), MAX_DELAY));
    platform.unref(this.#timer);
  }

  clear(): void {
    clearTimeout(this.#timer);
    alarms.delete(this);
    if (alarms.size > 0 || !ticker) return;
    noteStall();
    clearInterval(ticker);
    ticker = undefined;
  }

  readonly #fire = (): void => {
    if (now() < this.#at) {
      this.rearm();
    } else {
      this.clear();
      this.#callback();
    }
  };
}

/** Waits for `delay` milliseconds. A wait in the `background` keeps no process alive. */
export function sleep(delay: number, signals: Signals, background = false): Promise<void> {
  return new Promise((resolve, reject) => {
    const finish = (): void => {
      clearTimeout(timer);
      stop();
      if (isAborted(signals)) reject(abortError(signals));
      else resolve();
    };
    const timer = setTimeout(finish, Math.min(delay, MAX_DELAY));
    const stop = onAbort(signals, finish);
    if (background) platform.unref(timer);
    if (isAborted(signals)) finish();
  });
}

/** Returns whether `promise` settles within `limit` milliseconds. The process stays alive meanwhile. */
export function settlesWithin(promise: Promise<unknown>, limit: number): Promise<boolean> {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, Math.min(limit, MAX_DELAY), false);
    const settled = (): void => {
      clearTimeout(timer);
      resolve(true);
    };
    promise.then(settled, settled);
  });
}

/** Keeps the process alive while the caller awaits something that only background work can bring about. */
export async function inForeground<T>(promise: Promise<T>): Promise<T> {
  const timer = setInterval(() => undefined, MAX_DELAY);
  try {
    return await promise;
  } finally {
    clearInterval(timer);
  }
}
