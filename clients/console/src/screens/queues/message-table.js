// Draws a page of messages or dead letters, with the buttons that retry and delete them.

import { may } from '../../api/account.js';
import { href } from '../../router.js';
import { h } from '../../ui/dom.js';
import { bytes, count } from '../../ui/format.js';
import { actionButton } from '../../ui/result.js';
import { table } from '../../ui/table.js';
import { age, badge, name, objectLink, ownerLink, prose, relativeTime } from '../../ui/text.js';
import { valuePreview } from '../../ui/value.js';
import { mayRetry, messageButtons, remove, retry } from './actions.js';

/** @typedef {import('./actions.js').Message} Message */
/** The IDs of the selected messages. @typedef {{ selected: Set<string> }} Selection */
/** @typedef {import('../../live/visit.js').Context<Selection>} Context */

/** The reasons that the server gives itself. Any other is a consumer's text. */
const DEATHS = new Map([
  ['max_deliveries', 'too many failed deliveries'],
  ['fatal', 'a consumer reported a fatal failure'],
  ['overflow', 'the queue was full'],
]);

/** The values of `waiting_for`, as they follow "Waiting for". */
export const WAITS = new Map([
  ['receiver', 'a consumer'],
  ['group', 'an earlier message'],
  ['group_concurrency', "its group's limit"],
  ['max_in_flight', 'the in-flight limit'],
  ['rate', "the queue's rate"],
  ['paused', 'the pause to end'],
  ['delay', 'its delay'],
  ['retry', 'its retry backoff'],
  ['release', 'its generation'],
]);

/** The reason for a dead letter, for use in a sentence. @type {(reason: string) => View} */
export function deathReason(reason) {
  return DEATHS.get(reason) ?? ['“', prose(reason, 200), '”'];
}

/** @type {(reason: string, limit?: number) => View} */
export function reasonText(reason, limit) {
  return DEATHS.get(reason) ?? prose(reason, limit);
}

/** @type {(queueName: string, id: string) => View} */
export function messageLink(queueName, id) {
  return h('a', { href: href(['queues', queueName, id]) }, id);
}

/** @type {(message: Message) => View} */
function stateCell(message) {
  const { state = '', until, since } = message;
  const holder = ownerLink(message);
  if (state === 'in_flight')
    return [badge('ok', 'in flight'), holder && [' with ', holder], since && [' for ', age(since)]];
  if (state === 'delayed') return [badge('idle', 'delayed'), until && [', due ', relativeTime(until)]];
  return badge('idle', state);
}

/**
 * @param {string} label
 * @param {string} holder The queue that the messages are in.
 * @param {Message[]} messages
 * @param {Context} context
 * @param {View[]} bulkButtons The buttons that act on all messages that match the filter.
 * @returns {View}
 */
export function messageTable(label, holder, messages, context, bulkButtons) {
  const { selected } = context.local;
  // They cannot select by ID, so they would reach beyond that filter.
  const moreButtons = context.route.params.has('id') ? [] : bulkButtons;
  const [mayDelete, hasRetry] = [may('purge', 'queues', holder), messages.some((it) => mayRetry(holder, it))];
  const isSelectable = mayDelete || hasRetry;
  // Only what the user can see counts as selected.
  const chosen = messages.filter((it) => selected.has(it.id));

  /** @type {(targets: Message[], text?: string) => View} */
  const checkbox = (targets, text) => {
    const checked = targets.every((it) => selected.has(it.id));
    const onchange = () => {
      for (const { id } of targets) selected[checked ? 'delete' : 'add'](id);
      context.redraw();
    };
    return h('input', { type: 'checkbox', checked, 'aria-label': text, onchange });
  };
  /** @type {(text: string, action: typeof retry, isEnabled: boolean) => View} */
  const selectionButton = (text, action, isEnabled) =>
    actionButton(text, () => action(holder, chosen), { disabled: !isEnabled });

  const areDead = messages.every((it) => it.dead);
  const some = (/** @type {(message: Message) => unknown} */ test) => messages.some(test);
  const groupOf = (/** @type {Message} */ it) => it.group ?? it.dead?.group;
  const itemOf = (/** @type {Message} */ it) => it.name ?? it.dead?.name;
  return [
    (isSelectable || moreButtons.some(Boolean)) &&
      h(
        'div.selection.actions',
        null,
        isSelectable &&
          h(
            'label',
            null,
            checkbox(messages),
            chosen.length > 0 ? `${count(chosen.length)} selected` : 'Select all shown',
          ),
        hasRetry &&
          selectionButton('Retry selected', retry, chosen.length > 0 && chosen.every((it) => mayRetry(holder, it))),
        mayDelete && selectionButton('Delete selected', remove, chosen.length > 0),
        moreButtons,
      ),
    table(label, messages, (it) => it.id, [
      {
        label: 'ID',
        kind: 'tight',
        cell: (it) =>
          h('span.pick', null, isSelectable && checkbox([it], `Select ${it.id}`), messageLink(holder, it.id)),
      },
      some((it) => it.dead && holder !== `${it.dead.queue}.dead`) && {
        label: 'From',
        cell: ({ dead }) => dead && objectLink('queues', dead.queue),
      },
      some((it) => it.dead) && { label: 'Original ID', kind: 'tight', cell: (it) => it.dead?.id },
      some((it) => !it.dead || it.state !== 'ready') && { label: 'State', cell: stateCell },
      some((it) => it.waiting_for && !it.dead) && {
        label: 'Waiting for',
        kind: 'tight',
        cell: ({ waiting_for: reason }) => reason && (WAITS.get(reason) ?? reason),
      },
      some(itemOf) && { label: 'Item', cell: (it) => itemOf(it) && name(itemOf(it) ?? '', 40) },
      some(groupOf) && { label: 'Group', cell: (it) => groupOf(it) && name(groupOf(it) ?? '', 40) },
      some((it) => it.dead ?? it.reason) && {
        label: areDead ? 'Reason' : 'Last failure',
        cell: ({ dead, reason }) => reasonText(dead?.reason ?? reason ?? ''),
      },
      {
        label: 'Value',
        kind: 'wide',
        cell: (it) =>
          it.role
            ? h('span.muted', null, `${it.role} of generation ${it.generation}`)
            : h('div.one-line', null, valuePreview(it)),
      },
      some((it) => it.truncated) && { label: 'Size', kind: 'number', cell: (it) => bytes(it.value_size ?? 0) },
      some((it) => it.priority) && { label: 'Priority', kind: 'number', cell: (it) => it.priority ?? 0 },
      { label: 'Deliveries', kind: 'number', cell: (it) => count((it.dead ?? it).deliveries) },
      { label: areDead ? 'Dead for' : 'Age', kind: 'number', cell: (it) => age(it.sent) },
      some((it) => messageButtons(holder, it).length) && {
        label: 'Actions',
        kind: 'actions',
        cell: (it) => messageButtons(holder, it),
      },
    ]),
  ];
}
