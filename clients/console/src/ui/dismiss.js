// Dismisses a problem about lost messages or an expired service.

import { may } from '../api/account.js';
import { confirmAction } from './confirm.js';
import { h } from './dom.js';
import { plural } from './format.js';
import { actionButton } from './result.js';
import { name, notice } from './text.js';

/** @typedef {import('./problems.js').Problem} Problem */

/** Returns nothing if the problem cannot be dismissed, or not by this user. @type {(problem: Problem) => View} */
export function dismissButton(problem) {
  if (!problem.dismissible || !mayDismiss(problem)) return null;

  const subject = problem.subscription ?? problem.name ?? `the unlisted ${problem.family}`;
  const label = `Dismiss the problem of ${subject}`;
  return [' ', actionButton('Dismiss', () => dismiss(problem, subject), { 'aria-label': label })];
}

/** A problem without a name needs the permission on all names. @type {(problem: Problem) => boolean} */
function mayDismiss({ family = '', name: object = '', subscription }) {
  if (family !== 'topics') return may('configure', family, object);
  return may('configure', 'subscriptions', subscription ? `${object}/${subscription}` : '');
}

/** @type {(problem: Problem, subject: string) => Promise<View>} */
async function dismiss({ family, name: object, subscription, lost }, subject) {
  const params = object === undefined ? { family, unlisted: 'true' } : { family, name: object, subscription };
  // The server dismisses nothing if more messages are lost by now. A service loses none.
  const shown = family === 'services' ? undefined : (lost ?? 0);
  const outcome = await confirmAction({
    title: ['Dismiss the problem of ', name(subject), '?'],
    detail: h(
      'p',
      null,
      lost !== undefined && `This does not bring back the ${plural(lost, 'lost message')}. `,
      'The problem and its alert end for everyone, until something is lost again.',
    ),
    label: 'Dismiss problem',
    isDestructive: true,
    requests: () => [{ method: 'POST', path: 'v1/attention/dismiss', params: { ...params, lost: shown } }],
  });
  if (!outcome) return null;

  const [{ deleted }] = /** @type {{ deleted: number }[]} */ (outcome.responses);
  return !deleted && notice('warn', 'Nothing was dismissed, because more was lost meanwhile or the problem had ended.');
}
