// The Locks screens: who blocks my deploy, who waits for whom, and breaking a lock.

import assert from 'node:assert/strict';
import { claim, runShownCommand, sessionsNamed, tokenWith } from './support/claims.js';
import { inBothModes, path, sees, seesNo, textOf, withAuth, withoutAuth } from './support/index.js';
import { answer, click, confirm, go } from './support/page.js';

const chain = (page) => page.getByRole('region', { name: 'Who waits for whom' });
const holdersOf = async (api, lock) => (await api.get(path`/v1/locks/${lock}`)).holders.map((it) => it.session);

async function startBreak(page, reason) {
  await click(page, 'Break lock');
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('Reason').fill(reason);
  return { dialog, submit: () => confirm(page, 'Break lock') };
}

inBothModes('shows who blocks a lock and who is next, and breaks it', async ({ api, open, auth }) => {
  // The name needs escaping in the address, the path and the If-Held header.
  const lock = 'blocked/déploy; 100%';
  const s = await sessionsNamed(api, 'ci-7', 'ci-9', 'ci-2', 'ci-4', 'migrator');
  await claim(api, 'locks/schema-change', s.migrator);
  for (const name of ['ci-7', 'ci-9', 'ci-2', 'ci-4']) await claim(api, `locks/${lock}`, s[name], { owner: name });
  await claim(api, 'locks/schema-change', s['ci-7']);

  const page = await open('#/locks?contains=blocked/');
  const sentence = /100% has been held by ci-7 for \d+ (s|min); 3 waiting, next is ci-9\./;
  await sees(answer(page), sentence);
  await page.getByRole('table').getByRole('link', { name: lock }).click();
  await sees(page.getByRole('table', { name: 'Wait queue' }), /1\. ci-9 .* 2\. ci-2 .* 3\. ci-4/);
  await sees(answer(page), sentence);
  await sees(chain(page), /ci-9 .* held by ci-7 .* waits for lock schema-change held by migrator .* waits for nothing/);

  const { dialog, submit } = await startBreak(page, 'host is gone');
  await sees(dialog, 'takes the lock from ci-7. Next is ci-9.', 'reason=host%20is%20gone', 'If-Held');
  await submit();
  await sees(page, 'You took the lock from ci-7.', /held by ci-9 for .*; 2 waiting, next is ci-2/);
  assert.deepEqual(await holdersOf(api, lock), [s['ci-9']]);
  const broken = page.getByRole('table', { name: 'Events' }).getByRole('row').filter({ hasText: 'broken' });
  await sees(broken, 'ci-7', 'host is gone', ...(auth ? ['token:'] : []));
});

withoutAuth('breaks only the hold that the dialog shows', async ({ api, open }) => {
  const s = await sessionsNamed(api, 'first', 'second', 'late');
  await claim(api, 'locks/handover', s.first);
  await claim(api, 'locks/handover', s.second);
  const page = await open('#/locks/handover');
  const stale = await startBreak(page, 'stuck');
  await api.post(`/v1/locks/handover/release?session=${s.first}`);
  await sees(answer(page), 'held by second');
  await stale.submit();
  await sees(page, 'Nothing was broken, because the hold of first had already ended.');
  assert.deepEqual(await holdersOf(api, 'handover'), [s.second]);

  await claim(api, 'locks/readers', s.first, { mode: 'shared' });
  await go(page, '#/locks/readers');
  await sees(answer(page), 'readers has been held in shared mode by first');
  const shared = await startBreak(page, 'stuck');
  await sees(shared.dialog, 'and no other reader has joined');
  await claim(api, 'locks/readers', s.late, { mode: 'shared' });
  await shared.submit();
  await sees(page, 'Nothing was broken, because the holders had changed.', 'shared by first and late');
  assert.deepEqual(await holdersOf(api, 'readers'), [s.first, s.late]);
  await (await startBreak(page, 'stuck')).submit();
  await sees(page, 'You took the lock from first and late.', 'readers is free.');
});

withoutAuth('explains free, shared, overdue and delayed locks', async ({ api, open, cluster }) => {
  const page = await open('#/locks/unheard-of');
  await sees(answer(page), 'unheard-of is free.');
  const { session } = await runShownCommand(page, cluster);
  await sees(answer(page), /held by ann for .*; nothing is waiting\./);
  await api.delete(`/v1/sessions/${session}`);

  const s = await sessionsNamed(api, 'r1', 'r2', 'writer');
  await api.put('/v1/locks/catalog', { max_hold: '1ms' });
  await claim(api, 'locks/catalog', s.r1, { mode: 'shared' });
  await claim(api, 'locks/catalog', s.r2, { mode: 'shared' });
  await claim(api, 'locks/catalog', s.writer);
  await claim(api, 'locks/catalog', s.r2, { convert: true });
  await go(page, '#/locks/catalog');
  await sees(answer(page), /catalog is shared by r1 and r2, .* overdue; 2 waiting, next is r2/);
  await sees(page.getByRole('table', { name: 'Wait queue' }), /1\. r2 upgrading its shared hold .* 2\. writer/);
  // An upgrade does not wait for its own hold.
  assert.doesNotMatch(await textOf(chain(page)), /cycle/);

  await api.put('/v1/locks/hourly', { min_hold: '1h' });
  await claim(api, 'locks/hourly', s.r1);
  await api.post(`/v1/locks/hourly/release?session=${s.r1}`);
  await claim(api, 'locks/hourly', s.writer);
  await go(page, '#/locks/hourly');
  await sees(answer(page), /hourly has no holder, but is delayed and becomes available in \d+ min; 1 waiting/);
});

withoutAuth('draws cycles, claims on several locks and long chains on a phone', async ({ api, open }) => {
  const s = await sessionsNamed(api, 'p0', 'p1', 'p2', 'p3', 'p4', 'p5', 'left', 'right', 'both');
  // The server rejects a cycle of locks, but not one that includes a semaphore.
  await claim(api, 'locks/ring', s.left);
  await claim(api, 'semaphores/ring', s.right, { limit: 1 });
  await claim(api, 'locks/ring', s.right);
  await claim(api, 'semaphores/ring', s.left);
  const page = await open('#/locks/ring', { width: 360 });
  await sees(chain(page), 'right and left wait for each other in a cycle', /semaphore ring held by right .* cycle/);

  await api.post(`/v1/locks?session=${s.both}&wait=1ms&keep=true`, { items: [{ name: 'idle' }, { name: 'ring' }] });
  await go(page, '#/locks/idle');
  await sees(answer(page), 'idle is free; 1 waiting, next is both.');
  await sees(chain(page), /lock idle available, but acquired together .* lock ring position 2 of 2, held by left/);

  for (let i = 1; i <= 5; i++) await claim(api, `locks/link-${i}`, s[`p${i}`]);
  for (let i = 1; i <= 5; i++) await claim(api, `locks/link-${i}`, s[`p${i - 1}`]);
  await go(page, '#/locks/link-1');
  await sees(chain(page), /p0 .* p1 .* p2 .* p3 .* p4 .* not followed further/, 'at most 4 waits in a row');
  assert.ok(await page.locator('.chain').evaluate((it) => it.scrollWidth <= it.clientWidth));
  // A change at the far end of the chain shows without a reload.
  await api.post(`/v1/locks/link-5/release?session=${s.p5}`);
  await sees(chain(page), /p4 .* waits for nothing/);
  await seesNo(chain(page), 'incomplete');
});

withAuth('ends the chain at a session that the user may not read', async ({ api, open }) => {
  const s = await sessionsNamed(api, 'holder', 'waiter', 'classified-process');
  await claim(api, 'locks/classified', s['classified-process']);
  await claim(api, 'locks/viewer.deploy', s.holder, { owner: 'holder' });
  await claim(api, 'locks/viewer.deploy', s.waiter, { owner: 'waiter' });
  await claim(api, 'locks/classified', s.holder);
  const page = await open('#/locks/viewer.deploy', {
    token: await tokenWith(api, 'lock-viewer', 'read locks/viewer.*'),
  });
  await sees(chain(page), /waiter .* viewer\.deploy held by holder .* you may not read this session/);
  await seesNo(page, 'classified', 'waits for nothing', 'Break lock');
});

withoutAuth('ends the delay of a lock without a holder, but spares a later holder', async ({ api, open }) => {
  const s = await sessionsNamed(api, 'brief', 'later');
  const delay = async (lock) => {
    await api.put(`/v1/locks/${lock}`, { min_hold: '1h' });
    await claim(api, `locks/${lock}`, s.brief);
    await api.post(`/v1/locks/${lock}/release?session=${s.brief}`);
  };
  await delay('cooling');
  await claim(api, 'locks/cooling', s.later);
  const page = await open('#/locks/cooling');
  await sees(answer(page), 'has no holder, but is delayed');
  await (await startBreak(page, 'run it again')).submit();
  await sees(page, 'You ended the delay of the lock.', 'held by later');

  for (const holders of [[], [s.later]]) {
    const lock = `cooled-${holders.length}`;
    await delay(lock);
    await go(page, `#/locks/${lock}`);
    await sees(answer(page), `${lock} has no holder`);
    const stale = await startBreak(page, 'run it again');
    await api.delete(`/v1/locks/${lock}?reason=sooner`);
    for (const session of holders) await claim(api, `locks/${lock}`, session);
    await stale.submit();
    await sees(page, 'Nothing was broken, because the delay had already ended.');
    assert.deepEqual(await holdersOf(api, lock), holders);
  }
});
