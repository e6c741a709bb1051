// The Sessions screens: what is released if this process dies, when, and who gets it next.

import assert from 'node:assert/strict';
import { claim, runShownCommand, sessionsNamed, tokenWith } from './support/claims.js';
import { inBothModes, sees, seesNo, withAuth, withoutAuth } from './support/index.js';
import { answer, go } from './support/page.js';

const row = (page, table, text) => page.getByRole('table', { name: table }).getByRole('row').filter({ hasText: text });

inBothModes('shows what a session would lose, and who gets it', async ({ api, open }) => {
  const s = await sessionsNamed(api, 'mortal', 'heir-1', 'heir-2', 'heir-3');
  const heirs = [s['heir-1'], s['heir-2'], s['heir-3']];
  await api.put('/v1/locks/estate.delayed', { lock_delay: '30s' });
  for (const object of ['locks/estate.delayed', 'locks/estate.read', 'elections/estate.cron']) {
    await claim(api, object, s.mortal);
  }
  await claim(api, 'semaphores/estate.gpu', s.mortal, { limit: 3, permits: 3 });
  await claim(api, 'elections/estate.cron', heirs[2]);
  for (const [index, heir] of heirs.entries()) {
    await claim(api, 'locks/estate.read', heir, { mode: index < 2 ? 'shared' : 'exclusive' });
    await claim(api, 'semaphores/estate.gpu', heir, { permits: [2, 2, 1][index] });
  }
  await api.put(`/v1/services/estate.web/instances/web-1?session=${s.mortal}`, { address: '10.0.0.1' });
  await api.put(`/v1/kv/estate/alive?session=${s.mortal}`, 'yes');
  await api.post('/v1/queues/estate.mail/messages', 'job');
  await api.post(`/v1/queues/estate.mail/receive?session=${s.mortal}`);

  const page = await open('#/sessions?contains=mortal');
  await sees(row(page, 'Sessions', 'mortal'), /active .*4 2 1 1h/);
  await page.getByRole('table').getByRole('link', { name: 'mortal' }).click();
  const lost = ['2 locks', '1 leadership', '1 semaphore hold', '1 service instance', '1 message', '1 key'];
  await sees(answer(page), 'If mortal dies, it loses', ...lost, 'when its TTL of 1h runs out.');
  await sees(row(page, 'Holds', 'estate.delayed'), 'nothing is waiting 30 s after expiry');
  await sees(row(page, 'Holds', 'estate.read'), 'exclusive lock heir-1 and heir-2 on expiry');
  await sees(row(page, 'Holds', 'estate.gpu'), '3 permits heir-1 on expiry');
  await sees(row(page, 'Holds', 'estate.cron'), 'leadership heir-3 on expiry');
  await sees(row(page, 'Items', 'estate.web'), 'service instance web-1 Becomes critical');
  await sees(row(page, 'Items', 'estate.mail'), 'Counts as a failed delivery');
  await sees(row(page, 'Keys', 'estate/alive'), 'Is deleted');

  // The server does what the page predicted.
  await api.delete(`/v1/sessions/${s.mortal}`);
  const holders = async (object) => (await api.get(`/v1/${object}`)).holders.map((it) => it.session);
  assert.deepEqual(await holders('locks/estate.read'), heirs.slice(0, 2));
  assert.deepEqual(await holders('semaphores/estate.gpu'), [heirs[0]]);
  assert.equal((await api.get('/v1/elections/estate.cron')).leader.session, heirs[2]);
  await sees(answer(page), 'This session has ended');
});

withoutAuth('shows a stalled session, the keys that it keeps, and what it waits for', async ({ api, open }) => {
  const { id } = await api.post('/v1/sessions', {
    ttl: '1h',
    name: 'sluggish',
    stall_after: '1s',
    on_expire: 'release',
  });
  await api.post(`/v1/sessions/${id}/renew`, { progress: { percent: 40 } });
  await api.put(`/v1/kv/sluggish/result?session=${id}`, 'partial');
  await claim(api, 'locks/sluggish.input', await api.session('producer'));
  await claim(api, 'locks/sluggish.input', id);
  const page = await open('#/sessions?contains=sluggish');
  await sees(answer(page), '1 of 1 matching session is suspect or stalled: sluggish.');
  await answer(page).getByRole('link').click();
  await sees(page, 'loses 1 wait queue position', 'Its 1 key is kept.', 'no new progress for', '40 %');
  await sees(page, 'waits for lock sluggish.input held by producer');
  await api.delete(`/v1/sessions/${id}`);
});

withAuth("shows a user's own sessions only", async ({ api, open }) => {
  const foreign = await api.session('foreign-process');
  const token = await tokenWith(api, 'newcomer', 'read,write locks/newcomer.*');
  const page = await open('#/sessions', { token });
  await sees(answer(page), 'You have no sessions.');
  const { id } = await runShownCommand(page, { token });
  await sees(page, '1 session is open.', 'worker-1');
  await go(page, `#/sessions/${foreign}`);
  await sees(answer(page), 'or you may not read it');
  await seesNo(page, 'foreign-process');
  await api.delete(`/v1/sessions/${id}`);
});
