// The Topics screens answer: who is behind, and by how much?

import { inBothModes, sees } from './support/index.js';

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
  await sees(page.getByRole('row', { name: 'analytics' }), 'behind 3');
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
  await sees(row.getByRole('link'), 'refund-jobs');

  const { items } = await api.get('/v1/queues/refund-jobs/messages');
  const forwarded = await open(`#/queues/refund-jobs/${items.find((it) => it.topic).id}`);
  await sees(forwarded.getByRole('link', { name: 'refunds' }), 'refunds');
  await sees(await open(`#/queues/refund-jobs/${own.id}`), 'Deduplication ID', 'ann');
});
