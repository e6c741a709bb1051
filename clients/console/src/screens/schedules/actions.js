// The buttons of a schedule's screen. The screen's first sentence reports their results.

import { may } from '../../api/account.js';
import { path } from '../../api/http.js';
import { confirmAction } from '../../ui/confirm.js';
import { actionButton } from '../../ui/result.js';
import { name } from '../../ui/text.js';

/** Returns the buttons that the user's roles allow. @type {(schedule: import('./status.js').Schedule) => View} */
export function actionButtons({ name: scheduleName, paused, config }) {
  const base = path`v1/schedules/${scheduleName}`;
  /** @type {(verb: string, label: string, request: import('../../api/http.js').Request, detail: string) => View} */
  const offer = (verb, label, request, detail) => {
    const isDestructive = request.method === 'DELETE';
    const title = [label, ' the schedule ', name(scheduleName), '?'];
    const action = () =>
      confirmAction({ title, detail, label, isDestructive, requests: () => [request] }).then(() => null);
    return may(verb, 'schedules', scheduleName) && actionButton(label, action, { class: isDestructive && 'danger' });
  };
  const waits = config.on_overlap === 'allow' ? '' : ' If a run is active, the new one waits for it.';
  return [
    offer(
      'write',
      'Trigger',
      { method: 'POST', path: `${base}/trigger` },
      `The schedule sends its message now, in addition to its due times.${waits}`,
    ),
    offer(
      'configure',
      paused ? 'Resume' : 'Pause',
      { method: 'POST', path: `${base}/${paused ? 'resume' : 'pause'}` },
      paused
        ? 'The schedule fires again from its next due time. The times that passed during the pause do not fire.'
        : 'No due time fires until the schedule is resumed. Messages that it has sent are still delivered.',
    ),
    offer(
      'purge',
      'Delete',
      { method: 'DELETE', path: base },
      'Its settings, runs and totals cannot be recovered. Messages that it has sent are still delivered.',
    ),
  ];
}
