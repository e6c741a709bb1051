// The Schedules screens: whether a job ran, and when it runs next.

import { listScreen } from './schedules/list.js';
import { scheduleScreen } from './schedules/schedule.js';

/** @type {(route: Route) => import('../live/visit.js').AnyScreen} */
export function screenFor(route) {
  return route.path.length === 0 ? listScreen : scheduleScreen;
}
