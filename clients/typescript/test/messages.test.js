// The parts of queues and topics that the conformance suite and the examples do not reach.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ClaimLostError } from 'coracle-client';
import { collect, connect, until } from './setup.js';

const wait = '1m';

test('queues: numbers are milliseconds, and failures become dead letters', async (t) => {
  const queue = connect(t).queue('q');
  const { config } = await queue.configure({ visibility: 45_000, max_deliveries: 2, retry: { min: 5, max: 10 } });
  assert.deepEqual([config.visibility, config.retry.min], ['45s', '5ms']);
  await queue.sendAll([{ value: 'bad', dedupId: '1' }]);
  const controller = new AbortController();
  const attempts = [];
  const onError = (_, job) => attempts.push(job.attempt);
  const worker = queue.work(() => Promise.reject(new Error(`no\naddress ${'😀'.repeat(900)}`)), {
    onError,
    signal: controller.signal,
  });
  await until(async () => (await queue.show()).dead === 1);
  controller.abort();
  await worker;
  assert.deepEqual(attempts, [1, 2]);
  assert.match((await collect(queue.messages({ state: 'dead' })))[0].dead.reason, /^no address/);
  assert.equal((await queue.redrive()).count, 1);
  await queue.pause();
  assert.deepEqual(await queue.receive(), []);
  await queue.resume();
  const [job] = await queue.receive({ wait });
  await queue.purge({ inFlight: true });
  await assert.rejects(job.ack(), ClaimLostError);
});

test('queues: more open deliveries than fit in one renewal', async (t) => {
  const queue = connect(t).queue('many');
  await queue.sendAll(Array.from({ length: 101 }, () => ({ value: 'x' })));
  const options = { max: 100, visibility: '9s' };
  const jobs = [...(await queue.receive(options)), ...(await queue.receive(options))];
  assert.equal(jobs.length, 101);
  const deadlines = new Map(jobs.map(({ message }) => [message.id, message.until]));
  await until(async () => (await collect(queue.messages())).every(({ id, until: end }) => end > deadlines.get(id)));
});

test('barrier queues: large batches, turns, signals and broadcasts', async (t) => {
  const c = connect(t);
  const batch = c.queue('batch');
  await batch.configure({ kind: 'barrier', barrier: { signals: ['go'], delivery: 'batch' } });
  for (const length of [1000, 5]) await batch.sendAll(Array.from({ length }, () => ({ value: 'x' })));
  await batch.sendSignal('go');
  const items = await batch.batchItems((await batch.receive({ wait }))[0]);
  assert.equal(items.map(({ value }) => value.text()).join(''), 'x'.repeat(1005));

  const turns = c.queue('turns');
  await turns.configure({ kind: 'barrier', barrier: { size: 3, delivery: 'self' } });
  assert.equal((await turns.sendAndWait('x', { id: 'early', wait: 1 })).ordinal, undefined);
  const results = await Promise.all(['a', 'b'].map((id) => turns.sendAndWait('x', { id, wait })));
  assert.deepEqual(results.map(({ ordinal }) => ordinal).sort(), [1, 2]);
  await turns.ack(results[0].receipt);

  const news = c.queue('news');
  await news.configure({ kind: 'barrier', barrier: { delivery: 'broadcast' } });
  let after;
  for (const length of [2, 1000]) {
    assert.equal(await news.receiveBroadcast({ after }), undefined);
    const received = news.receiveBroadcast({ after, wait });
    await news.sendAll(Array.from({ length }, () => ({ value: 'x' })));
    await news.send('last');
    await news.releaseGeneration();
    const { generation, items: all } = await received;
    assert.deepEqual([all.length, all.at(-1).value.text()], [length + 1, 'last']);
    after = generation;
  }
  await assert.rejects(batch.receiveBroadcast(), { code: 'queue_kind_mismatch' });
});

test('topics: reads, expected positions, seeks and the gaps of a subscription', async (t) => {
  const topic = connect(t).topic('prices');
  await topic.configure({ max_messages: 2 });
  const subscription = topic.subscription('s');
  await subscription.configure();
  await topic.publishAll([{ value: '1' }, { value: '2', key: 'k' }]);
  await assert.rejects(topic.publish('3', { expectLastSeq: 1 }), { code: 'seq_mismatch' });
  await topic.publish('3', { expectLastSeq: 2, headers: { unit: '€' } });
  const { items } = await topic.read();
  assert.deepEqual([items[0].key, items[1].headers], ['k', { unit: '€' }]);
  const gaps = [];
  const [first] = await subscription.receive({ onGap: (gap) => gaps.push(gap) });
  assert.deepEqual([first.text(), gaps], ['2', [{ from: 0, to: 1 }]]);
  await subscription.seek('last');
  assert.equal((await subscription.receive())[0].text(), '3');
});

test('queues: a message is requeued whatever its handler throws', async (t) => {
  const queue = connect(t).queue('odd-errors');
  await queue.configure({ retry: { min: '1h', max: '1h' } });
  const errors = ['', null, Object.create(null), Object.assign(new Error(), { message: { status: 400 } })];
  await queue.sendAll(errors.map((_, index) => ({ value: String(index) })));
  const controller = new AbortController();
  const options = { signal: controller.signal, onError: () => undefined };
  const worker = queue.work((job) => Promise.reject(errors[job.json()]), options);
  await until(async () => (await queue.show()).delayed === errors.length);
  controller.abort();
  await worker;
});

test('each message of a batch or transaction has its own trace', async (t) => {
  const c = connect(t);
  const traces = ['1', '2'].map((digit) => `00-${digit.repeat(32)}-${digit.repeat(16)}-01`);
  await c.queue('traced').sendAll([{ value: 'row', headers: { traceparent: traces[0] } }]);
  await c
    .txn()
    .send('traced', 'row', { headers: { traceparent: traces[1] } })
    .commit();

  const { items } = await c.api.queuesMessagesList({ name: 'traced' });
  assert.deepEqual(
    items.map((it) => it.traceparent),
    traces,
  );
});
