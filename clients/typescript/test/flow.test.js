// Rate limits, schedules and the flow control of queues.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { InvalidError, Value } from 'coracle-client';
import { PATIENCE, collect, connect, until } from './setup.js';

test('a denied take is a result', async (t) => {
  const limit = connect(t).rate('denied', '1/1h', { burst: 3 });
  assert.equal((await limit.take({ tokens: 2 })).remaining, 1);
  const denied = await limit.take({ tokens: 2, wait: '1m' });
  assert.equal(denied.allowed, false);
  assert.notEqual(denied.retry_after, '0s');
  assert.equal((await limit.show()).remaining, 1);
  await limit.reset();
  assert.equal((await limit.take({ tokens: 3 })).allowed, true);
  await assert.rejects(limit.take({ wait: Infinity }), InvalidError);
});

test('a take waits longer than the timeout', async (t) => {
  const limit = connect(t).rate('patient', '1/1s');
  await limit.take();
  assert.equal((await limit.take({ wait: PATIENCE, timeout: 300 })).allowed, true);
});

test('a take reserves with its whole wait', async (t) => {
  const limit = connect(t).rate('whole', '1/5m');
  const fullAt = async () => Date.parse((await limit.show()).full_at);
  await limit.take();
  const [before, stop] = [await fullAt(), new AbortController()];
  const waiting = limit.take({ wait: '6m', signal: stop.signal });
  await until(async () => (await fullAt()) > before + 240_000);
  stop.abort();
  await assert.rejects(waiting, { name: 'AbortError' });
});

test('a due time reaches a worker', async (t) => {
  const schedule = connect(t).schedule('report');
  const [stop, seen] = [new AbortController(), []];
  await schedule.configure({ every: 1000, queue: 'reports', message: { value: Value.json({ pages: 2 }) } });
  const handle = async (job) => {
    await schedule.pause();
    seen.push([job.headers['schedule-run'], job.json()]);
    stop.abort();
  };
  await (await schedule.queue()).work(handle, { signal: stop.signal });
  const { paused, config, runs } = await schedule.show();
  assert.deepEqual([paused, config.every, config.message.value.json()], [true, '1s', { pages: 2 }]);
  assert.deepEqual(seen, [[runs.find((run) => run.state === 'succeeded').id, { pages: 2 }]]);
  assert.equal((await schedule.resume()).paused, false);

  const at = new Date('2100-01-01T00:00:00Z');
  const { next } = await schedule.configure({ at, topic: 'reports' });
  assert.deepEqual(next.map(Date.parse), [at.getTime()]);
  assert.equal((await schedule.trigger()).run.state, 'published');
  await assert.rejects(schedule.queue(), InvalidError);
  await schedule.delete();
  await assert.rejects(schedule.show(), { code: 'schedule_not_found' });
});

test('flow settings survive other changes', async (t) => {
  const queue = connect(t).queue('jobs');
  const flow = { order: 'fair', group_concurrency: 0, max_in_flight: 1, rate: '100/1h', burst: 4 };
  await queue.configure({ ...flow, dedup: 'while_waiting' });
  await queue.pause();
  await queue.resume();
  const configured = await queue.configure({ visibility: '1m' });
  assert.deepEqual(configured, { ...configured, ...flow, dedup: 'while_waiting' });

  await queue.sendAll([{ value: 'first' }, { value: 'second' }]);
  const [job] = await queue.receive();
  const reasons = (await collect(queue.messages())).map((message) => message.waiting_for);
  assert.deepEqual(reasons, [undefined, 'max_in_flight']);
  await job.ack();
  const lifted = await queue.configure({ max_in_flight: 0, rate: 'unlimited' });
  assert.deepEqual([lifted.order, lifted.max_in_flight, lifted.rate], ['fair', undefined, undefined]);
});

test('a copied configuration keeps its limits', async (t) => {
  const client = connect(t);
  const queue = client.queue('original');
  const first = await queue.configure({ max_deliveries: 9, max_in_flight: 2, group_concurrency: 0 });
  assert.equal(first.config.max_in_flight, 2);
  const { config } = await queue.setFlow({ rate: '100/1m' });
  assert.deepEqual([config.max_deliveries, config.rate, config.group_concurrency], [9, '100/1m', 0]);
  assert.deepEqual((await client.queue('copy').configure(config)).config, config);
});

test('a copied barrier queue keeps its finalizer', async (t) => {
  const [client, barrier] = [connect(t), { size: 2, finalizer: { value: Value.json({ a: 1 }) } }];
  const { config } = await client.queue('gather').configure({ kind: 'barrier', barrier });
  assert.deepEqual((await client.queue('gather-copy').configure(config)).config, config);
});

test('the configuration of a service has its strategy', async (t) => {
  assert.equal((await connect(t).service('picky').configure({ strategy: 'random' })).config.strategy, 'random');
});
