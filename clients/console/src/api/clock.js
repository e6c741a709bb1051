// Estimates the server's time, so that ages are right even if the browser's clock is wrong.

/** The `Date` header has whole seconds, so a smaller difference cannot be measured. */
const TOLERANCE_MS = 2000;

let offset = 0;
let slept = 0;

/** @type {() => number} */
export function serverNow() {
  return Date.now() + offset;
}

/**
 * Learns the server's time from a response to a request that was sent at the local time `sent`.
 * @type {(response: Response, sent: number) => void}
 */
export function observeClock(response, sent) {
  const difference = Date.parse(response.headers.get('Date') ?? '') + 500 - Date.now();
  if (Date.now() - sent < TOLERANCE_MS / 2 && Math.abs(difference - offset) > TOLERANCE_MS) offset = difference;
}

/** Returns milliseconds that never go back, and that also pass while the computer sleeps. @type {() => number} */
export function steadyNow() {
  const awake = performance.now();
  slept = Math.max(slept, Date.now() - performance.timeOrigin - awake);
  return awake + slept;
}
