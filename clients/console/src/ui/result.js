// Runs the user's actions, one at a time, and hands their results to the shell, which keeps them in view.

import { ApiError } from '../api/http.js';
import { h } from './dom.js';
import { notice } from './text.js';

/** An action may read before its dialog opens, and a second click must not open another. */
let isRunning = false;

/**
 * A button that runs an action, and then shows its result and the new state.
 * @param {string} label
 * @param {() => Promise<View>} action Resolves to a notice of what happened, or to `null` if there is nothing to say.
 * @param {import('./dom.js').Props} [props]
 * @returns {View}
 */
export function actionButton(label, action, props) {
  return h('button', { key: label, type: 'button', onclick: () => perform(action), ...props }, label);
}

/** @type {(action: () => Promise<View>) => Promise<void>} */
export async function perform(action) {
  if (isRunning) return;

  isRunning = true;
  try {
    report(await action());
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    report(notice('bad', `Nothing was sent. The current state could not be read: ${error.message}.`));
  } finally {
    isRunning = false;
  }
}

/** @type {(result: View) => void} */
function report(result) {
  dispatchEvent(new CustomEvent('performed', { detail: result }));
}
