// Connects this tab to one stream at a time: through the shared worker if the browser has one, and else directly.

import { subscribe } from './hub.js';

/** @typedef {import('./hub.js').Frame} Frame */
/** @typedef {{ createScriptURL: (url: string) => string }} ScriptPolicy */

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

/** @type {() => MessagePort | null} */
function startWorker() {
  const url = new URL('worker.js', import.meta.url).href;
  const { trustedTypes } =
    /** @type {{ trustedTypes?: { createPolicy: (name: string, rules: ScriptPolicy) => ScriptPolicy } }} */ (
      /** @type {unknown} */ (globalThis)
    );
  try {
    const policy = trustedTypes?.createPolicy('console-worker', { createScriptURL: () => url });
    const worker = new SharedWorker(policy?.createScriptURL(url) ?? url, { type: 'module' });
    worker.onerror = () => {
      port = null;
      follow(current);
    };
    worker.port.onmessage = (/** @type {MessageEvent<{ id: number, frame: Frame }>} */ { data }) => {
      if (data.id === currentId) current?.notify(data.frame);
    };
    return worker.port;
  } catch {
    return null;
  }
}
