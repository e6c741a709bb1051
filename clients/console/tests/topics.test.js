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
