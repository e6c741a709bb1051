// Which limit of flow control holds a queue's messages back?

import { sees, withoutAuth } from './support/index.js';
import { answer, go } from './support/page.js';

withoutAuth('names the limit for which a queue and each of its messages wait', async ({ api, open }) => {
  const queue = '/v1/queues/q-flow';
  await api.put(queue, { order: 'fair', group_concurrency: 2, max_in_flight: 3, rate: '1/1h', burst: 3 });
  const ids = {};
  for (const value of ['a1', 'a2', 'a3', 'b1', 'b2', 'b3']) {
    ids[value] = (await api.post(`${queue}/messages?group=${value[0]}`, value)).id;
  }
  await api.post(`${queue}/receive?max=10&visibility=1h`);

  const page = await open('#/queues/q-flow');
  const row = (value) => page.getByRole('row').filter({ has: page.getByText(value, { exact: true }) });
  await sees(answer(page), 'q-flow has 1 message ready, but the queue allows only 3 messages in flight.');
  await sees(page.getByRole('region', { name: 'Flow control' }), 'groups take turns', 'per group 2', '1/1h, burst 3');
  await sees(row('a3'), "its group's limit");
  await sees(row('b2'), 'the in-flight limit');
  await sees(row('b3'), 'an earlier message');

  await api.put(queue, { max_in_flight: 0 });
  await sees(answer(page), 'the queue has used up its rate of 1/1h; the next delivery is possible in');
  await sees(row('b2'), "the queue's rate");

  await go(page, `#/queues/q-flow/${ids.a3}`);
  await sees(answer(page), 'waits because the group a has reached its limit of 2 messages at a time.');
  await go(page, `#/queues/q-flow/${ids.b3}`);
  await sees(answer(page), 'waits until an earlier message of the group b is delivered.');
});

withoutAuth('shows that a queue has no retention, and is full at its size limit', async ({ api, open }) => {
  await api.put('/v1/queues/q-sized', { max_bytes: 5 });
  await api.post('/v1/queues/q-sized/messages', '12345');

  const page = await open('#/queues/q-sized');
  await sees(page.getByRole('region', { name: 'Settings' }), 'Retention unlimited', 'Maximum size 5 B');
  await sees(page, 'is full. New messages are rejected.');
});
