// Deletes, retries or expedites the messages that a page's filter selects. Each action counts them first, and then
// applies only to those.

import { path } from '../../api/http.js';
import { Reader } from '../../api/reader.js';
import { confirmAction } from '../../ui/confirm.js';
import { h } from '../../ui/dom.js';
import { count, plural } from '../../ui/format.js';
import { actionButton } from '../../ui/result.js';
import { name, notice, series } from '../../ui/text.js';

/** The query parameters that select messages. @typedef {Record<string, string>} Selector */

const SELECTOR_PARAMS = ['state', 'waiting_for', 'group', 'dedup_id', 'contains'];
const VERBS = {
  purge: {
    button: 'Delete all',
    label: 'Delete',
    noun: 'message',
    effect: 'A deleted message cannot be recovered.',
    done: 'Deleted',
  },
  redrive: {
    button: 'Retry all',
    label: 'Retry',
    noun: 'dead letter',
    effect: 'Each returns to its original queue with a new ID, also if other queues share this dead-letter queue.',
    done: 'Retried',
  },
  expedite: {
    button: 'Run all now',
    label: 'Run',
    noun: 'message',
    effect: 'Their delays and retry backoffs end now, which cannot be undone. Each group keeps its order.',
    done: 'Ended the delay of',
  },
};

/** @type {(params: URLSearchParams) => Selector} */
export function selectorOf(params) {
  return Object.fromEntries([...params].filter(([param, value]) => SELECTOR_PARAMS.includes(param) && value));
}

/** @type {(verb: keyof typeof VERBS, queueName: string, selector: Selector) => View} */
export function bulkButton(verb, queueName, selector) {
  const action = () => applyToAll(verb, queueName, selector);
  return actionButton(VERBS[verb].button, action, { class: verb === 'purge' && 'danger' });
}

/** @type {(verb: keyof typeof VERBS, queueName: string, selector: Selector) => Promise<View>} */
async function applyToAll(verb, queueName, selector) {
  const { label, noun, effect, done } = VERBS[verb];
  const { total, inFlight, revision } = await countAll(queueName, selector);
  const kept = inFlight > 0 && ` This leaves out ${plural(inFlight, 'message')} in flight.`;
  if (total === 0) return notice('warn', `No ${noun} matches the filter.`, kept);

  const terms = Object.entries(selector).map(([param, value]) => h('code', null, `${param}=`, name(value)));
  const outcome = await confirmAction({
    title: [`${label} ${plural(total, noun)} of `, name(queueName), '?'],
    detail: [
      h('p', null, 'These are all its messages', terms.length > 0 && [' with ', series(terms)], ', on any page.', kept),
      h('p', null, effect, ' Messages that arrive from now on are not affected.'),
    ],
    label,
    isDestructive: verb === 'purge',
    requests: () => [
      { method: 'POST', path: path`v1/queues/${queueName}/${verb}`, params: { ...selector, until: revision } },
    ],
  });
  if (!outcome) return null;

  const [{ count: affected }] = /** @type {Schemas['QueueCount'][]} */ (outcome.responses);
  const differs = affected !== total;
  return notice(
    differs ? 'warn' : 'ok',
    `${done} ${plural(affected, noun)}.`,
    differs && ` ${count(total)} were counted.`,
  );
}

/** `total` omits the messages in flight. @type {(queueName: string, selector: Selector) => Promise<{ total: number, inFlight: number, revision: number }>} */
async function countAll(queueName, selector) {
  const reader = new Reader();
  const sum = { total: 0, inFlight: 0, revision: 0 };
  let cursor;
  do {
    /** @type {Schemas['QueueMessageCount']} */
    const part = await reader.get(path`v1/queues/${queueName}/count`, { ...selector, cursor });
    sum.total += part.count - part.in_flight;
    sum.inFlight += part.in_flight;
    sum.revision = part.revision;
    cursor = part.next_cursor;
  } while (cursor);
  return sum;
}
