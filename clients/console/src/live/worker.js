// Runs the hub in a shared worker. Each tab sends its current subscription, or `null` for none.

import { subscribe } from './hub.js';

/** @typedef {{ id: number, subscription: import('./hub.js').Subscription | null }} Message */

self.addEventListener('connect', (event) => {
  const [port] = /** @type {MessageEvent} */ (event).ports;
  if (!port) return;
  /** @type {(() => void) | null} */
  let stop = null;
  port.onmessage = (/** @type {MessageEvent<Message>} */ { data: { id, subscription } }) => {
    const previous = stop;
    // Subscribing first keeps the connection open if the stream stays the same.
    stop = subscription && subscribe({ ...subscription, notify: (frame) => port.postMessage({ id, frame }) });
    previous?.();
  };
  port.addEventListener('close', () => stop?.());
});
