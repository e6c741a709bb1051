// The Queues screens: why a job does not run.

import { listScreen } from './queues/list.js';
import { messageScreen } from './queues/message.js';
import { queueScreen } from './queues/queue.js';

/** @type {(route: Route) => import('../live/visit.js').AnyScreen} */
export function screenFor(route) {
  return [listScreen, queueScreen][route.path.length] ?? messageScreen;
}
