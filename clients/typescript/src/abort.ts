/** Listens to several abort signals at once, and turns an abort into a typed error. */

import { AbortError, ClosedError, SessionLostError, messageOf } from './errors.js';
import type { CoracleError, Effect } from './errors.js';

export type Signals = readonly (AbortSignal | undefined)[];

// Each signal gets one listener, however many calls share it. Node warns of a leak above ten.
const callbacks = new WeakMap<AbortSignal, Set<() => void>>();

function dispatch(this: AbortSignal): void {
  for (const callback of callbacks.get(this) ?? []) callback();
}

function listen(signal: AbortSignal, callback: () => void): void {
  const known = callbacks.get(signal) ?? new Set();
  if (known.size === 0) signal.addEventListener('abort', dispatch);
  callbacks.set(signal, known.add(callback));
}

function stopListening(signal: AbortSignal, callback: () => void): void {
  const known = callbacks.get(signal);
  // A signal from `AbortSignal.any` or `AbortSignal.timeout` is not garbage collected while it has a listener.
  if (known?.delete(callback) && known.size === 0) signal.removeEventListener('abort', dispatch);
}

/** Calls `callback` when one of the signals aborts from now on. Returns a function that stops listening. */
export function onAbort(signals: Signals, callback: () => void): () => void {
  for (const signal of signals) if (signal) listen(signal, callback);
  return () => {
    for (const signal of signals) if (signal) stopListening(signal, callback);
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
