// Connects this tab to one stream at a time: through the shared worker if the browser has one, and else directly.

import { subscribe } from './hub.js';

/** @typedef {import('./hub.js').Frame} Frame */
/** @typedef {{ createScriptURL: (url: string) => string }} ScriptPolicy */

/** The hub sends a frame at least every 15 seconds, even while it is offline. A browser reports no crash of a worker. */
const WORKER_SILENCE_MS = 20_000;
const WORKER_URL = new URL('worker.js', import.meta.url).href;

/** The page's policy allows creating this only once. @type {ScriptPolicy | undefined} */
let policy;
/** @type {ReturnType<typeof setTimeout> | undefined} */
let watchdog;
/** @type {import('./hub.js').Subscriber | null} */
let current = null;
/** Numbers the subscriptions, so that late frames of an earlier one are ignored. */
let currentId = 0;
/** @type {(() => void) | null} */
let stopDirect = null;
let port = startWorker();

/**
 * Replaces this tab's subscription. `null` ends it.
 * @type {(subscriber: import('./hub.js').Subscriber | null) => void}
 */
export function follow(subscriber) {
  current = subscriber;
  currentId += 1;
  watchWorker();
  if (port) {
    const subscription = subscriber && {
      path: subscriber.path,
      principal: subscriber.principal,
      token: subscriber.token,
    };
    port.postMessage({ id: currentId, subscription });
  } else {
    const previous = stopDirect;
    stopDirect = subscriber && subscribe(subscriber);
    previous?.();
  }
}

/** Starts the worker again unless it sends a frame in time. @type {() => void} */
function watchWorker() {
  clearTimeout(watchdog);
  if (!port || !current) return;
  watchdog = setTimeout(() => {
    port?.postMessage({ id: currentId, subscription: null });
    port?.close();
    port = startWorker();
    follow(current);
  }, WORKER_SILENCE_MS);
}

/** @type {() => MessagePort | null} */
function startWorker() {
  const { trustedTypes } =
    /** @type {{ trustedTypes?: { createPolicy: (name: string, rules: ScriptPolicy) => ScriptPolicy } }} */ (
      /** @type {unknown} */ (globalThis)
    );
  try {
    policy ??= trustedTypes?.createPolicy('console-worker', { createScriptURL: () => WORKER_URL });
    const worker = new SharedWorker(policy?.createScriptURL(WORKER_URL) ?? WORKER_URL, { type: 'module' });
    worker.onerror = () => {
      port = null;
      follow(current);
    };
    worker.port.onmessage = (/** @type {MessageEvent<{ id: number, frame: Frame }>} */ { data }) => {
      if (data.id !== currentId) return;
      watchWorker();
      current?.notify(data.frame);
    };
    return worker.port;
  } catch {
    return null;
  }
}
