// The Schedules screens answer: did my job run, when does it run next, and why can it not fire?

import assert from 'node:assert/strict';
import { runShownCommand, tokenWith } from './support/claims.js';
import { path, sees, seesNo, withAuth, withoutAuth } from './support/index.js';
import { answer, click, confirm, go } from './support/page.js';

const FAR_AWAY = { cron: '0 12 3 1 6 ? 2200-2210', zone: 'Europe/Berlin' };

async function act(page, label) {
  await click(page, label);
  await confirm(page, label);
}

withoutAuth('triggers a schedule, follows its run, and pauses, resumes and deletes it', async ({ api, open }) => {
  await api.put('/v1/schedules/s-report', FAR_AWAY);
  const page = await open('#/schedules?contains=s-report');
  await sees(page, 'No matching schedule is blocked', /active .* Europe\/Berlin s-report.runs in [\d,]+ days/);
  await page.getByRole('link', { name: 's-report', exact: true }).click();
  await sees(page.getByRole('table', { name: 'Next times' }), '2200-', '2204-');

  await act(page, 'Trigger');
  await sees(answer(page), 'is waiting or in flight');
  const [{ id, receipt }] = (await api.post('/v1/queues/s-report.runs/receive?owner=web-1')).items;
  await sees(page.getByRole('table', { name: 'Recent runs' }), 'Attempt 1 on web-1');
  await api.post(path`/v1/queues/s-report.runs/nack?receipt=${receipt}&fatal=true&reason=no disk`);
  await sees(answer(page), 'Its latest run failed');
  await sees(page.getByRole('table', { name: 'Recent runs' }), 'Reason: no disk');
  await page.getByRole('link', { name: id, exact: true }).click();
  await sees(answer(page), 'no disk');

  await go(page, '#/events?family=schedules&name=s-report');
  await sees(page.getByRole('table'), 'failed', 'fired', 'configured');
  await go(page, '#/schedules?contains=s-report&show=attention');
  await answer(page).getByRole('link', { name: 's-report' }).click();
  await act(page, 'Pause');
  await sees(answer(page), 's-report is paused.');
  await act(page, 'Resume');
  await sees(answer(page), 's-report is next due in');
  await act(page, 'Delete');
  await sees(answer(page), 'This schedule does not exist.');
  assert.equal((await api.request('GET', '/v1/schedules/s-report')).status, 404);
});

withoutAuth('says why a schedule cannot fire, until it has fired', async ({ api, open }) => {
  await api.put('/v1/queues/s-full', { max_length: 1 });
  await api.post('/v1/queues/s-full/messages', 'first');
  await api.put('/v1/schedules/s-blocked', { at: new Date().toISOString(), queue: 's-full' });
  const page = await open('#/overview');
  await page.getByRole('region', { name: 'Needs attention' }).getByRole('link', { name: 's-blocked' }).click();
  await sees(answer(page), /s-blocked was due at .*, but cannot fire and keeps trying: “.*full/);
  await api.post('/v1/queues/s-full/purge');
  await sees(answer(page), 's-blocked has no more due times. Its latest run');
});

withAuth('offers only the actions that the roles allow', async ({ api, cluster, open }) => {
  const page = await open('#/schedules/s-team');
  await runShownCommand(page, cluster);
  await sees(answer(page), 's-team is next due');
  for (const [verb, label] of Object.entries({ write: 'Trigger', configure: 'Pause', purge: 'Delete' })) {
    const token = await tokenWith(api, `schedule-${verb}`, `read,${verb} schedules/s-team`);
    const limited = await open('#/schedules/s-team', { token });
    await sees(answer(limited), 's-team is next due');
    assert.deepEqual(await limited.getByRole('main').getByRole('button').allTextContents(), [label]);
    await seesNo(limited, 'Rate limits');
  }
  await api.delete('/v1/schedules/s-team');
});
