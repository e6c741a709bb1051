// The Topics screens: which subscription is behind, and by how much.

import { listScreen } from './topics/list.js';
import { messageScreen } from './topics/message.js';
import { subscriptionScreen } from './topics/subscription.js';
import { topicScreen } from './topics/topic.js';

/** @type {(route: Route) => import('../live/visit.js').AnyScreen} */
export function screenFor({ path }) {
  if (path[1] === 'subscriptions') return path.length > 2 ? subscriptionScreen : topicScreen;
  return [listScreen, topicScreen][path.length] ?? messageScreen;
}
