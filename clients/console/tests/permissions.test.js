// What the console offers and states for each form of rule.

import { sees, seesNo, withAuth } from './support/index.js';
import { answer, go } from './support/page.js';

async function tokenFor(api, name, allow) {
  await api.put(`/v1/auth/roles/${name}`, { allow });
  return (await api.put(`/v1/auth/tokens/${name}`, { roles: [name], ttl: '1h' })).token;
}

withAuth('a user who may read everything starts at the Overview', async ({ api, open }) => {
  const page = await open('', { token: await tokenFor(api, 'auditor', ['read *']) });
  await sees(page, 'Storage quota');
});

withAuth('a sentence covers only the names that its list covers', async ({ api, cluster, open }) => {
  const allow = ['read,write locks/east.*', 'read,write locks/west.*', 'read queues/own', 'read topics/own'];
  const token = await tokenFor(api, 'regions', allow);
  const member = cluster.api(token);
  const session = await member.session('west-1');
  await member.post(`/v1/locks/west.deploy/acquire?session=${session}`);

  const page = await open('#/locks', { token });
  await sees(page, 'Locks matching east.* There are no locks.');
  await page.getByRole('link', { name: 'west.*' }).click();
  await sees(page, 'Locks matching west.* west.deploy has been held by west-1');
  await page.getByRole('link', { name: 'west-1' }).first().click();
  await sees(answer(page), 'If west-1 dies, it loses 1 lock');

  for (const [family, title] of Object.entries({ queues: 'Queues', topics: 'Topics' })) {
    await go(page, `#/${family}`);
    await sees(page.getByRole('main'), `${title} You may read own.`);
  }
  await member.endSessions();

  // The server rejects a prefix until it is long enough to be within a rule.
  await go(page, '#/events?family=locks');
  await page.getByLabel('Name starts with').fill('we');
  await sees(answer(page), 'You may not read these events.');
  await page.getByLabel('Name starts with').fill('west.');
  await sees(answer(page), 'the lock west.deploy');
  await seesNo(page, 'You may not');
});

withAuth('a key range is not read as all keys', async ({ api, open }) => {
  for (const key of ['span-b', 'span-d']) await api.put(`/v1/kv/${key}`, 'value');
  const page = await open('', { token: await tokenFor(api, 'span', ['read kv/span-a to span-c']) });
  await page.getByRole('link', { name: 'from span-a up to span-c' }).click();
  await sees(page, 'has 1 key.', 'span-b');
  await seesNo(page, 'span-d', 'You may not');
});
