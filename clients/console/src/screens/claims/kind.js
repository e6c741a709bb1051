// Builds the screens of a resource type whose objects have holders and a wait queue.

import { listScreen } from './list.js';
import { objectScreen } from './object.js';

/** @typedef {import('./state.js').Claims} Claims */
/**
 * What differs between locks, semaphores and elections.
 * @typedef {object} Kind
 * @property {import('./state.js').Family} family
 * @property {string} title
 * @property {{ object: string, holder: string, heldFor: string, waiters: string }} labels Column headings.
 * @property {{ label: string | null, none: string, several: string }} attention Words for the list's `attention` filter.
 * @property {{ name: string, sentence: string, request: (name: string) => import('../../api/http.js').Request }} example
 *   The command of an empty screen.
 * @property {string} absent Completes the sentence about an object that does not exist.
 * @property {import('../../ui/table.js').Column<Claims>[]} columns Further columns of the list.
 * @property {(claims: Claims) => View} details What the object's screen shows below its sentence.
 * @property {(claims: Claims) => View} [actions] The buttons that the user may use.
 */

/** @type {(kind: Kind) => (route: Route) => import('../../live/visit.js').AnyScreen} */
export function claimScreens(kind) {
  const [list, object] = [listScreen(kind), objectScreen(kind)];
  return (route) => (route.path.length === 0 ? list : object);
}
