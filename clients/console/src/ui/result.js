// Shows the result of a screen's last action.

import { setParams } from '../router.js';
import { h } from './dom.js';

/** @typedef {import('./dom.js').View} View */
/** @typedef {{ result: View }} ActionState */
/** @typedef {import('../live/visit.js').Context<ActionState>} Context */

/** Runs an action, and shows its result and the new state. @type {(context: Context, action: Promise<View>) => Promise<void>} */
export async function perform({ route, local, reload }, action) {
  local.result = await action;
  // Later pages are read at the revision of the first, so they would still show the messages that are now gone.
  if (local.result && route.params.has('cursor')) setParams({});
  else reload();
}

/** @type {(state: ActionState) => View} */
export function resultView({ result }) {
  return h('div.result', { role: 'status' }, result);
}
