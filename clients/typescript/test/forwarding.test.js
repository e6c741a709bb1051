// Subscriptions that forward into a queue, and jobs that are found by their sender's ID.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PATIENCE, collect, connect } from './setup.js';

test('declaring a subscription keeps its other settings', async (t) => {
  const subscription = connect(t).topic('declared').subscription('billing');
  await subscription.configure({ filter: 'ann', forward_to: 'jobs' });
  const declared = await subscription.declare({ max_deliveries: 3 });
  assert.equal(declared.filter, 'ann');
  assert.equal(declared.forward_to, 'jobs');
  assert.equal((await subscription.declare({ forward_to: '' })).forward_to, undefined);

  await subscription.declare({ forward_to: 'jobs' });
  const replaced = await subscription.configure({}, { reset: 'all' });
  assert.equal(replaced.filter, undefined);
  assert.equal(replaced.forward_to, undefined);
});

test('a forwarded message arrives only in the queue', async (t) => {
  const c = connect(t);
  const subscription = c.topic('orders.*').subscription('billing');
  await subscription.declare({ forward_to: 'billing' });
  await c.topic('orders.paid').publish('4711');
  const [job] = await c.queue('billing').receive({ wait: PATIENCE });
  assert.equal(job.message.topic, 'orders.paid');
  assert.equal(job.message.seq, 1);
  await job.ack();

  await assert.rejects(subscription.work(assert.fail), { code: 'subscription_forwards' });
});

test('a cancellation reports what may still run', async (t) => {
  const queue = connect(t).queue('reminders');
  await queue.send('call Ann', { dedupId: 'ann' });
  await queue.send('call Bob', { dedupId: 'bob' });
  const listed = await collect(queue.messages({ dedupId: 'bob' }));
  assert.deepEqual(
    listed.map((it) => it.dedup_id),
    ['bob'],
  );

  const [job] = await queue.receive({ wait: PATIENCE });
  assert.equal((await queue.cancel('ann')).remaining, 1);
  await job.nack({ delay: '1h' });
  assert.equal((await queue.cancel('ann')).remaining, 0);
});
