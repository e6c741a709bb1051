// Concurrent sends and publishes share requests, and each keeps its own outcome.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Value } from 'coracle-client';
import { collect, connect, forward, serve, until } from './setup.js';

const numbers = (count) => Array.from({ length: count }, (_, index) => String(index));

/**
 * Returns a client behind a proxy that records its requests. `steps` has a function for the number of a request, which
 * is awaited when its response arrives. If that resolves with true, the response is lost.
 */
async function observe(t, steps = {}, options = {}) {
  const requests = [];
  const url = await serve(t, async (request, response) => {
    if (request.method !== 'POST') return forward(t, request, response);
    const body = Buffer.concat(await request.toArray());
    const step = steps[requests.length];
    const size = request.url.includes('batch=') ? JSON.parse(body).items.length : 1;
    requests.push({ size, url: request.url, key: request.headers['idempotency-key'] });

    const onStep = async (_, name) => name === 'response' && (await step?.()) && response.destroy();
    const { method, headers } = request;
    await forward(t, { method, headers, url: request.url, toArray: () => [body] }, response, { onStep });
  });
  return { client: connect(t, { url, ...options }), requests, sizes: () => requests.map(({ size }) => size) };
}

function gate() {
  const state = { hasArrived: false };
  const opened = new Promise((resolve) => (state.open = resolve));
  state.step = () => ((state.hasArrived = true), opened);
  return state;
}

const messages = (t, name) => collect(connect(t).queue(name).messages());
const stored = async (t, name) => (await messages(t, name)).map(({ value }) => value.text());
const sendEach = (client, name, count) => numbers(count).map((text) => client.queue(name).send(text));
const failure = (promise) => promise.then(assert.fail, ({ name, effect }) => [name, effect]);

test('sends share requests in order, and get their own IDs', async (t) => {
  const { client, requests, sizes } = await observe(t);
  const results = await Promise.all(sendEach(client, 'shared', 151));

  const byId = new Map((await messages(t, 'shared')).map(({ id, value }) => [id, value.text()]));
  assert.deepEqual(sizes(), [1, 100, 50]);
  assert.equal(requests[0].url, '/v1/queues/shared/messages');
  assert.deepEqual([...byId.values()], numbers(151));
  assert.deepEqual(
    results.map(({ id }) => byId.get(id)),
    numbers(151),
  );
});

test('each publish gets its own seq', async (t) => {
  const { client, sizes } = await observe(t);
  const results = await Promise.all(numbers(10).map((text) => client.topic('seqs').publish(text)));

  const { items } = await client.topic('seqs').read();
  assert.deepEqual(sizes(), [1, 9]);
  assert.deepEqual(
    results.map(({ seq, first_seq }, index) => [first_seq, seq, String(index)]),
    items.map(({ seq, value }) => [seq, seq, value.text()]),
  );
});

test('a publisher that may not read gets seq 0', async (t) => {
  const url = await serve(t, (request, response) => {
    response.writeHead(201, { 'content-type': 'application/json', 'coracle-revision': '7' });
    response.end(JSON.stringify({ first_seq: 0, seq: 0, revision: 7 }));
  });
  const topic = connect(t, { url }).topic('unreadable');
  const results = await Promise.all(numbers(3).map((text) => topic.publish(text)));

  assert.deepEqual(results, Array(3).fill({ first_seq: 0, seq: 0, revision: 7 }));
});

test('a batch is limited in bytes, and has the bytes from the time of each call', async (t) => {
  const { client, sizes } = await observe(t);
  const bytes = new Uint8Array(30_000);
  await Promise.all(numbers(14).map((_, index) => client.queue('bytes').send(bytes.fill(index))));

  assert.deepEqual(sizes(), [1, 6, 6, 1]);
  assert.deepEqual(
    (await messages(t, 'bytes')).map(({ value }) => String(value.bytes[0])),
    numbers(14),
  );
});

test('a concurrent send stores what a lone one does', async (t) => {
  const types = ['application/json', 'Image/PNG; a="b"', ' text/html ', 'application/x-www-form-urlencoded'];
  for (const [index, type] of types.entries()) {
    const queue = connect(t).queue(`exact-${index}`);
    const value = new Value(new Uint8Array([255, 123]), type);
    await Promise.all(numbers(3).map(() => queue.send(value, { group: 'é' })));

    const found = (await collect(queue.messages())).map(({ value, group }) => JSON.stringify([value, group]));
    assert.equal(new Set(found).size, 1, type);
  }
});

test('items keep their headers and dedup results', async (t) => {
  const { client, sizes } = await observe(t);
  const send = (id) => client.queue('dedup').send('x', { dedupId: id, headers: { Id: id } });
  const results = await Promise.all(['a', 'b', 'b', 'c'].map(send));

  assert.deepEqual(sizes(), [1, 3]);
  assert.deepEqual(
    results.map(({ duplicate }) => Boolean(duplicate)),
    [false, false, true, false],
  );
  assert.equal((await messages(t, 'dedup')).map(({ headers }) => headers.Id).join(''), 'abc');
});

test('what an item cannot express travels alone', async (t) => {
  const { client, sizes } = await observe(t);
  const queue = client.queue('alone');
  const traceparent = `00-${'1'.repeat(32)}-${'2'.repeat(16)}-01`;
  const options = [
    { ttl: '1h' },
    { id: 'a' },
    { generation: 1 },
    { replace: true, dedupId: 'a' },
    { idempotencyKey: 'own' },
    { traceparent },
    { fence: (await connect(t).lock('alone').acquire()).fence },
  ];
  const calls = [
    ...options.map((it) => () => queue.send('x', it)),
    () => queue.send(new Uint8Array(40_000)),
    () => client.topic('alone').publish('x', { expectLastSeq: 0 }),
  ];
  for (const call of calls) await Promise.allSettled([call(), call(), call()]);

  assert.deepEqual(sizes(), Array(3 * calls.length).fill(1));
});

test('a batch whose response is lost is stored once', async (t) => {
  const { client, requests } = await observe(t, { 1: () => true });
  const results = await Promise.all(sendEach(client, 'lost', 10));

  assert.equal(requests[1].key, requests[2].key);
  assert.equal(new Set(results.map(({ id }) => id)).size, 10);
  assert.deepEqual(await stored(t, 'lost'), numbers(10));
});

test('the calls of a rejected batch repeat alone, in order', async (t) => {
  await connect(t).queue('full').configure({ max_length: 6 });
  const results = await Promise.allSettled(sendEach(connect(t), 'full', 10));

  assert.deepEqual(await stored(t, 'full'), numbers(6));
  assert.deepEqual(
    results.map(({ reason }) => reason?.code),
    [...Array(6).fill(undefined), ...Array(4).fill('queue_full')],
  );
});

test('a batch is not split after an attempt with an unknown effect', async (t) => {
  await connect(t).queue('unsplit').configure({ max_length: 6 });
  const { client, sizes } = await observe(t, { 1: () => true });
  const results = await Promise.allSettled(sendEach(client, 'unsplit', 10));

  assert.deepEqual(sizes(), [1, 9, 9]);
  assert.equal(results.filter(({ reason }) => reason?.code === 'queue_full').length, 9);
});

test('an abort ends only its own call, and reports whether that had left', async (t) => {
  const held = gate();
  const { client } = await observe(t, { 1: held.step });
  const queue = client.queue('aborted');
  const early = new AbortController();
  const late = new AbortController();
  const signals = [undefined, late.signal, early.signal, undefined];
  const sends = signals.map((signal, index) => queue.send(String(index), { signal }));

  early.abort();
  assert.deepEqual(await failure(sends[2]), ['AbortError', 'none']);
  await until(() => held.hasArrived);
  late.abort();
  assert.deepEqual(await failure(sends[1]), ['AbortError', 'unknown']);

  held.open();
  await sends[3];
  assert.deepEqual(await stored(t, 'aborted'), ['0', '1', '3']);
});

test('a timeout ends only its own call', async (t) => {
  const held = gate();
  const { client, requests } = await observe(t, { 0: held.step, 1: held.step, 2: held.step });
  const patient = sendEach(client, 'timeouts', 2);
  await until(() => requests.length > 0);

  assert.equal((await failure(client.queue('timeouts').send('x', { timeout: 100 })))[0], 'UnreachableError');
  held.open();
  await Promise.all(patient);
});

test('a stalled request does not hold later calls', async (t) => {
  const held = gate();
  const { client, sizes } = await observe(t, { 0: held.step }, { timeout: '1h', attemptTimeout: '1h' });
  const [stalled, ...later] = sendEach(client, 'stalled', 5);
  await Promise.all(later);
  await client.queue('stalled').send('next');

  assert.deepEqual(sizes(), [1, 4, 1]);
  held.open();
  await stalled;
});

test('closing reports whether each call has left', async (t) => {
  const held = gate();
  const { client } = await observe(t, { 1: held.step });
  const [, ...departed] = sendEach(client, 'closed', 3);
  await until(() => held.hasArrived);
  const outcomes = Promise.all([...departed, client.queue('closed').send('x')].map(failure));
  await client.close();

  assert.deepEqual(await outcomes, [
    ['ClosedError', 'unknown'],
    ['ClosedError', 'unknown'],
    ['ClosedError', 'none'],
  ]);
});

test('calls whose timeout has passed while they waited are not sent', async (t) => {
  const first = gate();
  const { client, sizes } = await observe(t, { 0: first.step }, { timeout: 2000 });
  const [stalled, ...waiting] = sendEach(client, 'expired', 3).map(failure);

  // The event loop is blocked, as if the process had been paused.
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2100);

  for (const outcome of await Promise.all(waiting)) assert.deepEqual(outcome, ['UnreachableError', 'none']);
  await stalled;
  first.open();
  assert.ok(sizes().length <= 1);
});
