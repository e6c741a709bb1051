/** Listens to several abort signals at once, and turns an abort into a typed error. */

import { AbortError, ClosedError, SessionLostError, messageOf } from './errors.js';
import type { CoracleError, Effect } from './errors.js';

export type Signals = readonly (AbortSignal | undefined)[];

// Each signal gets one listener, however many calls share it. Node warns of a leak above ten.
const callbacks = new WeakMap<AbortSignal, Set<() => void>>();

function callbacksOf(signal: AbortSignal): Set<() => void> {
  const known = callbacks.get(signal);
  if (known) return known;
  const created = new Set<() => void>();
  callbacks.set(signal, created);
  const dispatch = (): void => {
    for (const callback of created) callback();
  };
  signal.addEventListener('abort', dispatch, { once: true });
  return created;
}

/** Calls `callback` when one of the signals aborts from now on. Returns a function that stops listening. */
export function onAbort(signals: Signals, callback: () => void): () => void {
  for (const signal of signals) if (signal) callbacksOf(signal).add(callback);
  return () => {
    for (const signal of signals) if (signal) callbacks.get(signal)?.delete(callback);
  };
}

export function isAborted(signals: Signals): boolean {
  return signals.some((signal) => signal?.aborted);
}

/** Returns the error for a call that the first aborted signal has ended. */
export function abortError(signals: Signals, effect: Effect = 'none'): CoracleError {
  const cause: unknown = signals.find((signal) => signal?.aborted)?.reason;
  if (cause instanceof ClosedError) return new ClosedError(cause.message, effect);
  return new AbortError(`the call was aborted: ${messageOf(cause)}`, effect, { cause });
}

export function throwIfAborted(signals: Signals): void {
  if (isAborted(signals)) throw abortError(signals);
}

/** Returns the loss of the session if that is what aborted a call, and otherwise `error` itself. */
export function unwrapSessionLoss(error: unknown): unknown {
  return error instanceof AbortError && error.cause instanceof SessionLostError ? error.cause : error;
}

/** Waits for `promise`, but rejects as soon as a signal aborts. The work behind the promise continues. */
export function abortable<T>(promise: Promise<T>, signals: Signals, effect: Effect = 'none'): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (): void => {
      stop();
      reject(abortError(signals, effect));
    };
    const stop = onAbort(signals, abort);
    void promise.then(resolve, reject).finally(stop);
    if (isAborted(signals)) abort();
  });
}
