// A busy worker acknowledges and receives in one request, and the jobs of a receive share one validity.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { collect, connect, forward, serve, until, warnings } from './setup.js';

const FOUR = ['0', '1', '2', '3'];

/** Returns a client whose receives with acknowledgements go to `onCombined`, and records of its requests. */
async function observe(t, onCombined = (request, response) => forward(t, request, response)) {
  const seen = { combined: [], separate: 0 };
  const url = await serve(t, (request, response) => {
    const { pathname, searchParams } = new URL(request.url, url);
    if (pathname.endsWith('/ack')) seen.separate++;
    if (!searchParams.has('acks')) return forward(t, request, response);
    seen.combined.push(searchParams);
    return onCombined(request, response, seen.combined.length);
  });
  return { client: connect(t, { url }), seen };
}

async function fill(t, name) {
  const queue = connect(t).queue(name);
  await queue.sendAll(FOUR.map((value) => ({ value })));
  return queue;
}

/** Handles four jobs, and returns their values and the reported errors. */
async function drain(source, { onJob, ...options } = {}) {
  const shutdown = new AbortController();
  const handled = [];
  const errors = [];
  const onError = (error, job) => errors.push([job?.text(), error.reason]);
  const handler = async (job) => {
    await onJob?.(job);
    if (handled.push(job.text()) === 4) shutdown.abort();
  };
  await source.work(handler, { visibility: '1h', signal: shutdown.signal, onError, ...options });
  return { handled, errors };
}

const left = async (queue) => (await collect(queue.messages())).map((it) => [it.value.text(), it.state, it.deliveries]);

test('a receive carries the acknowledgements of its handlers', async (t) => {
  const queue = await fill(t, 'carried');
  const { client, seen } = await observe(t);

  assert.deepEqual(await drain(client.queue('carried'), { concurrency: 2 }), { handled: FOUR, errors: [] });
  assert.deepEqual(await left(queue), []);
  assert.notEqual(seen.combined.length, 0);
  for (const query of seen.combined) {
    assert.deepEqual([query.get('wait'), query.get('keep')], [null, null]);
    assert.equal(Number(query.get('max')), query.getAll('acks').length);
  }
});

test('a subscription carries acknowledgements too', async (t) => {
  const { client, seen } = await observe(t);
  const subscription = client.topic('carried').subscription('s');
  await subscription.configure({});
  await client.topic('carried').publishAll(FOUR.map((value) => ({ value })));

  assert.deepEqual(await drain(subscription), { handled: FOUR, errors: [] });
  assert.equal(seen.combined.length, 3);
  assert.equal((await subscription.show()).in_flight, 0);
});

test('a stale receipt is reported, and harms no other', async (t) => {
  const queue = await fill(t, 'stale');
  const onJob = (job) => job.text() === '1' && queue.deleteMessage(job.message.id);

  assert.deepEqual(await drain(queue, { onJob }), { handled: FOUR, errors: [['1', 'revoked']] });
});

for (const [status, code, retry, attempts] of [
  [400, 'invalid_parameter', 'never', 1],
  [503, 'overloaded', 'same_request', 3],
]) {
  test(`the acknowledgements of a receive that is rejected with ${code} are sent alone`, async (t) => {
    const queue = await fill(t, code);
    const problem = JSON.stringify({ code, retry, effect: 'none' });
    const { client, seen } = await observe(t, (_, response) => response.writeHead(status).end(problem));

    assert.deepEqual(await drain(client.queue(code)), { handled: FOUR, errors: [] });
    assert.deepEqual([seen.combined.length, seen.separate], [attempts, 4]);
    assert.deepEqual(await left(queue), []);
  });
}

test('an acknowledgement that a failed receive has applied is not reported as stale', async (t) => {
  const queue = await fill(t, 'garbled');
  await queue.send('4');
  const { client } = await observe(t, (request, response) => {
    const garbled = { destroy: () => response.destroy(), writeHead: () => response.writeHead(200).end('<html>') };
    return forward(t, request, garbled);
  });

  assert.deepEqual(await drain(client.queue('garbled')), { handled: ['0', '2', '3', '4'], errors: [] });
});

test('a shutdown requeues what the last receive returns', async (t) => {
  const queue = await fill(t, 'stopped');
  const shutdown = new AbortController();
  const onStep = (_, step) => step === 'response' && shutdown.abort();
  const { client } = await observe(t, (request, response) => forward(t, request, response, { onStep }));
  await client.queue('stopped').work(() => undefined, { visibility: '1h', signal: shutdown.signal });

  assert.deepEqual(
    await left(queue),
    ['1', '2', '3'].map((text) => [text, 'ready', 0]),
  );
});

test('a renewal ends one job of a receive, and keeps the others', async (t) => {
  warnings(t);
  const queue = await fill(t, 'renewed');
  const jobs = await queue.receive({ max: 4, visibility: '3s' });
  await jobs[0].ack();
  await queue.deleteMessage(jobs[1].message.id);
  await until(() => !jobs[1].isOpen);

  const { until: first } = jobs[2].message;
  await until(async () => Date.parse((await collect(queue.messages()))[0].until) > Date.parse(first) + 3000);
  assert.deepEqual(
    jobs.map(({ isOpen }) => isOpen),
    [false, false, true, true],
  );
});

test('a full batch of requeues waits for no other', async (t) => {
  const queue = connect(t).queue('requeued');
  for (let batch = 0; batch < 2; batch++) await queue.sendAll(Array(100).fill({ value: 'job' }));
  let nacks = 0;
  const url = await serve(t, async (request, response) => {
    if (request.url.includes('/nack') && ++nacks === 1) await until(() => nacks > 1);
    await forward(t, request, response);
  });

  const shutdown = new AbortController();
  let running = 0;
  const handler = async ({ signal }) => {
    const aborted = once(signal, 'abort');
    if (++running === 200) shutdown.abort();
    await aborted;
    throw signal.reason;
  };
  const source = connect(t, { url, attemptTimeout: '1h' }).queue('requeued');
  await source.work(handler, { concurrency: 200, gracePeriod: 0, signal: shutdown.signal });

  assert.deepEqual(await left(queue), Array(200).fill(['job', 'ready', 0]));
});
