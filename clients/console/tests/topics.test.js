// The Topics screens answer: who is behind, and by how much?

import assert from 'node:assert/strict';
import { tokenWith } from './support/claims.js';
import { inBothModes, path, sees, seesNo, startCluster, until, withAuth, withoutAuth } from './support/index.js';
import { answer, click, confirm, go } from './support/page.js';

inBothModes('shows which subscription is behind, and by how much', async ({ api, open }) => {
  const topic = '/v1/topics/shipments';
  for (const name of ['billing', 'analytics']) await api.put(`${topic}/subscriptions/${name}`, {});
  for (const id of ['1', '2', '9007199254740993']) {
    await api.post(`${topic}/messages`, `{"id":${id}}`, { 'content-type': 'application/json' });
  }
  const consume = (name) => api.post(`${topic}/subscriptions/${name}/receive?max=10&ack=true`);
  await consume('billing');

  const page = await open('#/topics?contains=shipm');
  await sees(page, 'analytics is 3 messages behind on shipments');
  await page.getByRole('table').getByRole('link', { name: 'shipments' }).click();
  await sees(page.getByRole('row', { name: 'analytics' }), 'behind by 3');
  await sees(page.getByRole('row', { name: 'billing' }), 'caught up');

  await consume('analytics');
  await sees(page, 'No subscription is behind.');
  await page.getByRole('table', { name: 'Messages' }).getByRole('link').first().click();
  await sees(page, '"id": 9007199254740993');
});

inBothModes('follows a subscription into its queue', async ({ api, open }) => {
  await api.put('/v1/queues/refund-jobs', { max_length: 2 });
  const own = await api.post('/v1/queues/refund-jobs/messages?dedup_id=ann', 'x');
  await api.put('/v1/topics/refunds/subscriptions/payouts', { forward_to: 'refund-jobs' });
  for (const value of ['1', '2']) await api.post('/v1/topics/refunds/messages', value);

  const page = await open('#/topics/refunds');
  const row = page.getByRole('row', { name: 'payouts' });
  await sees(row, 'held back: queue full');
  await sees(row.getByRole('link').last(), 'refund-jobs');

  const { items } = await api.get('/v1/queues/refund-jobs/messages');
  const forwarded = await open(`#/queues/refund-jobs/${items.find((it) => it.topic).id}`);
  await sees(forwarded.getByRole('link', { name: 'refunds' }), 'refunds');
  await sees(await open(`#/queues/refund-jobs/${own.id}`), 'Deduplication ID', 'ann');
});

withAuth('shows the state of a forwarding subscription’s queue, and that queue’s sources', async ({ api, open }) => {
  await api.put('/v1/topics/invoices/subscriptions/billing', { forward_to: 'invoice-jobs' });
  await api.post('/v1/topics/invoices/messages', 'poison');
  const { items } = await api.post('/v1/queues/invoice-jobs/receive?wait=1m');
  await api.post(path`/v1/queues/invoice-jobs/nack?fatal=true&receipt=${items[0].receipt}`);

  const page = await open('#/topics/invoices');
  await sees(answer(page), 'billing has 1 dead letter in its queue.');
  await api.post('/v1/topics/invoices/messages', 'unprocessed');
  await sees(
    page.getByRole('row', { name: 'billing' }),
    '1 dead letter in its queue 1 waiting message in its queue no consumer',
  );

  await page.locator('[data-label="Dead letters"] a').click();
  await sees(page.getByRole('table', { name: 'Dead letters' }), 'poison');
  await page.getByRole('table', { name: 'Sources' }).getByRole('link', { name: 'billing' }).click();
  await sees(answer(page), 'billing has 1 dead letter in its queue. It has 1 waiting message in its queue.');

  const limited = await open('#/topics/invoices', { token: await tokenWith(api, 'invoicing', 'read topics/invoices') });
  await sees(limited.getByRole('row', { name: 'billing' }), 'queue not read');
  await seesNo(limited, 'caught up');
});

withAuth('lists a topic as troubled while the queue that it feeds is', async ({ api, open }) => {
  for (const name of ['dead', 'slow', 'idle']) {
    await api.put(`/v1/topics/fed.${name}/subscriptions/copy`, { forward_to: `fed-${name}` });
  }
  await api.post('/v1/topics/fed.dead/messages', 'poison');
  const { items } = await api.post('/v1/queues/fed-dead/receive?wait=1m');
  await api.post(path`/v1/queues/fed-dead/nack?fatal=true&receipt=${items[0].receipt}`);

  const page = await open('#/topics?contains=fed.');
  await sees(page.getByRole('row', { name: 'fed.dead' }), 'copy: 1 dead letter in its queue');
  await sees(page.getByRole('row', { name: 'fed.slow' }), 'caught up');
  await api.post('/v1/topics/fed.slow/messages', 'unprocessed');
  await sees(page.getByRole('row', { name: 'fed.slow' }), 'copy: 1 waiting message in its queue');

  await page.getByRole('link', { name: 'With lag or problems (2)' }).click();
  await seesNo(page, 'fed.idle');
  await sees(page.getByRole('table'), 'fed.dead', 'fed.slow');

  await api.post('/v1/queues/fed-slow/receive?ack=true');
  await seesNo(page, 'fed.slow');

  const limited = await open('#/topics', { token: await tokenWith(api, 'feeding', 'read topics/fed.*') });
  await sees(answer(limited), 'Not all queues that topics may feed were checked.');
  await seesNo(limited, 'caught up');
  await api.put('/v1/topics/fed.plain/subscriptions/reader', {});
  await sees(limited.getByRole('row', { name: 'fed.plain' }), 'caught up');
});

withAuth('lists the subscriptions of matching patterns, as far as the user may read them', async ({ api, open }) => {
  const patterns = async (page) => (await page.locator('[data-label=Pattern]').allTextContents()).sort();
  const subscription = (pattern) => path`/v1/topics/${pattern}/subscriptions/audit`;
  const plain = ['pay.*', '*.eu', '*.us', 'pay.*.card', 'pay.eu.>', 'pay.a.b.c.d.*'];
  await api.post('/v1/topics/pay.eu/messages', 'x');
  const page = await open('#/topics/pay.eu');
  await sees(answer(page), 'This topic has no subscriptions.');

  for (const pattern of plain) await api.put(subscription(pattern), {});
  await api.put(subscription('pay.>'), { forward_to: 'pay-jobs' });
  await page.getByRole('row', { name: 'pay.>' }).getByRole('link', { name: 'pay-jobs' }).waitFor();
  await api.post('/v1/topics/pay.asia/messages', 'x');
  await sees(answer(page), 'audit is 1 message behind on pay.*');
  assert.deepEqual(await patterns(page), ['*.eu', 'pay.*', 'pay.>']);

  await go(page, '#/topics/pay.a.b.c.d.e');
  await sees(answer(page), 'does not exist');
  assert.deepEqual(await patterns(page), ['pay.>', 'pay.a.b.c.d.*']);

  await go(page, '#/topics?contains=pay.');
  await sees(page.getByRole('row', { name: 'pay.asia' }), 'only pattern subscriptions 0 2');
  await seesNo(page, 'no subscriptions');

  const limited = await open('#/topics/pay.eu', { token: await tokenWith(api, 'payments', 'read topics/pay.*') });
  await sees(limited, 'Patterns that you may not read');
  assert.deepEqual(await patterns(limited), ['pay.*', 'pay.>']);
  for (const pattern of [...plain, 'pay.>']) await api.delete(subscription(pattern));
});

withAuth('explains that forwarding has lost its access', async ({ api, open }) => {
  const token = await tokenWith(
    api,
    'revoked-team',
    'read topics/revoked',
    'write subscriptions/revoked/copy',
    'write queues/revoked-jobs',
  );
  const subscription = '/v1/topics/revoked/subscriptions/copy';
  await api.put(subscription, { forward_to: 'revoked-jobs' }, { authorization: `Bearer ${token}` });
  await api.put('/v1/auth/roles/revoked-team', { allow: ['read kv/other'] });
  await api.post('/v1/topics/revoked/messages', 'secret');

  const page = await open('#/topics/revoked/subscriptions/copy');
  await sees(page, 'held back: permission denied');
  await sees(answer(page), 'may no longer read the topics or write the queue');
});

withoutAuth('tells a default limit from one that is set or lifted', async ({ api, open }) => {
  await api.put('/v1/topics/limited', {});
  const page = await open('#/topics/limited');
  await sees(page, 'Maximum age 24h, only for handled messages', 'Maximum size 64 MiB, only for handled messages');

  await api.put('/v1/topics/limited', { max_age: '1h', max_bytes: 0 });
  await sees(page, 'Maximum age 1h', 'Maximum size unlimited');
  await api.put('/v1/topics/limited', { max_age: '0s' });
  await sees(page, 'Maximum age unlimited');
});

withoutAuth("shows a loss in a subscription's queue on every page, until it is dismissed", async ({ api, open }) => {
  await api.put('/v1/queues/perishable-jobs', { retention: '1s' });
  await api.put('/v1/topics/perishable/subscriptions/copy', { forward_to: 'perishable-jobs' });
  for (const value of 'abcdef') await api.post('/v1/topics/perishable/messages', value);
  await until(async () => (await api.get('/v1/queues/perishable-jobs')).dropped === 6);

  const page = await open();
  const seesEverywhere = async (state) => {
    for (const address of ['?contains=perishable', '/perishable', '/perishable/subscriptions/copy']) {
      await go(page, `#/topics${address}`);
      await page.reload();
      await sees(page.locator('.screen .badge'), state);
    }
  };
  await seesEverywhere(/^6 lost messages in its queue$/);
  await api.post('/v1/attention/dismiss?family=queues&name=perishable-jobs');
  await seesEverywhere(/^caught up$/);
});

withoutAuth("keeps a subscription's lag apart from the backlog of its queue", async ({ api, open }) => {
  await api.put('/v1/queues/narrow-jobs', { max_length: 5 });
  await api.put('/v1/topics/narrow/subscriptions/copy', { forward_to: 'narrow-jobs' });
  for (const value of '123456789') await api.post('/v1/topics/narrow/messages', value);

  const page = await open('#/topics/narrow/subscriptions/copy');
  await sees(answer(page), 'copy is 4 messages behind', 'It has 5 waiting messages in its queue.');
});

withoutAuth('attributes a problem to its own subscription, and a loss to its pattern', async ({ t, open }) => {
  const cluster = await startCluster({ size: 1, flags: ['--attention-after', '1ms'] });
  t.after(() => cluster.stop());
  const api = cluster.api();
  await api.put('/v1/topics/news.eu', { max_messages: 1 });
  await api.put('/v1/topics/news.us', {});
  for (const topic of ['news.eu', 'news.*']) await api.put(`/v1/topics/${topic}/subscriptions/slow`, {});
  for (const value of 'abc') await api.post('/v1/topics/news.eu/messages', value);
  await api.put('/v1/topics/news.eu/subscriptions/fresh', {});

  const page = await open('#/topics/news.eu/subscriptions/fresh', { url: cluster.url });
  await sees(answer(page), 'fresh is not behind.');
  await seesNo(page, 'slow', 'Dismiss');

  await go(page, '#/topics/news.us');
  await sees(page.locator('.badge.idle'), '2 lost messages across news.*');
  assert.equal(await page.locator('.screen .badge:is(.bad, .warn)').count(), 0);

  await go(page, '#/topics/news.eu/subscriptions/slow');
  await sees(page, 'with messages but no consumer');
  await click(page, 'Dismiss the problem of slow');
  await confirm(page, 'Dismiss problem');
  await seesNo(page, 'lost');
});
