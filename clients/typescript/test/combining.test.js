// Concurrent sends and publishes share requests, and each keeps its own outcome.

import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import http from 'node:http';
import { test } from 'node:test';
import { Value } from 'coracle-client';
import { collect, connect, forward, serve, until } from './setup.js';

const MAX_IN_FLIGHT = 4;
const ALONE = Array(MAX_IN_FLIGHT).fill(1);

const numbers = (count) => Array.from({ length: count }, (_, index) => String(index));

/**
 * Returns a client behind a proxy that records its requests. `steps` has a function for `single` and `shared` requests,
 * which is awaited when a response arrives. If that resolves with true, the response is lost.
 */
async function observe(t, steps = {}, options = {}) {
  const requests = [];
  const url = await serve(t, async (request, response) => {
    if (request.method !== 'POST') return forward(t, request, response);
    const body = Buffer.concat(await request.toArray());
    const isShared = request.url.endsWith('/combined');
    const step = steps[isShared ? 'shared' : 'single'];
    const size = isShared ? JSON.parse(body).sends.length : 1;
    requests.push(size);

    const onStep = async (_, name) => name === 'response' && (await step?.()) && response.destroy();
    const { method, headers } = request;
    await forward(t, { method, headers, url: request.url, toArray: () => [body] }, response, { onStep });
  });
  return { client: connect(t, { url, ...options }), sizes: () => requests.toSorted((a, b) => a - b) };
}

function gate() {
  const state = { hasArrived: false };
  const opened = new Promise((resolve) => (state.open = resolve));
  state.step = () => ((state.hasArrived = true), opened);
  return state;
}

const messages = (t, name) => collect(connect(t).queue(name).messages());
const stored = async (t, name) => (await messages(t, name)).map(({ value }) => value.text()).sort((a, b) => a - b);
const sendEach = (client, name, count) => numbers(count).map((text) => client.queue(name).send(text));
const failure = (promise) => promise.then(assert.fail, ({ name, effect }) => [name, effect]);

test('sends share requests, and get their own IDs', async (t) => {
  const { client, sizes } = await observe(t);
  const results = await Promise.all(sendEach(client, 'shared', 154));

  const byId = new Map((await messages(t, 'shared')).map(({ id, value }) => [id, value.text()]));
  assert.deepEqual(sizes(), [...ALONE, 50, 100]);
  assert.deepEqual(
    results.map(({ id }) => byId.get(id)),
    numbers(154),
  );
});

test('each publish gets its own seq', async (t) => {
  const { client, sizes } = await observe(t);
  const publish = (text) => client.topic('seqs').publish(text, { key: text, ttl: 60_000, headers: { id: text } });
  const results = await Promise.all(numbers(10).map(publish));

  const { items } = await client.topic('seqs').read();
  assert.deepEqual(sizes(), [...ALONE, 6]);
  assert.equal(items.length, 10);
  for (const { seq, key, headers, value } of items) {
    const result = results[value.text()];
    assert.deepEqual([result.first_seq, result.seq, key, headers.id], [seq, seq, value.text(), value.text()]);
  }
});

test('a send has the bytes from the time of its call', async (t) => {
  const { client, sizes } = await observe(t);
  const bytes = new Uint8Array(30_000);
  await Promise.all(numbers(14).map((_, index) => client.queue('bytes').send(bytes.fill(index))));

  const found = (await messages(t, 'bytes')).map(({ value }) => String(value.bytes[0]));
  assert.deepEqual(sizes(), [...ALONE, 3, 7]);
  assert.deepEqual(new Set(found), new Set(numbers(14)));
});

test('a combined send can be repeated alone', async (t) => {
  const locks = await Promise.all(['a', 'b'].map((name) => connect(t).lock(name).acquire()));
  const options = { group: 'é?', ttl: '1h', fence: locks.map(({ fence }) => fence) };
  const types = ['application/json', 'Image/PNG; a="b"', ' text/html ', 'application/x-www-form-urlencoded'];
  for (const [index, type] of types.entries()) {
    const { client, sizes } = await observe(t, { shared: () => true });
    const value = new Value(new Uint8Array([255, 123]), type);
    await Promise.all(numbers(6).map(() => client.queue(`exact-${index}`).send(value, options)));

    const found = (await messages(t, `exact-${index}`)).map(({ value, group }) => JSON.stringify([value, group]));
    assert.equal(sizes().at(-1), 2);
    assert.deepEqual(found, Array(6).fill(found[0]));
  }
});

test('a message with headers is stored exactly', async (t) => {
  const cases = [
    [{ id: 'a b' }, 'text/plain', 2],
    [{ Id: 'a' }, 'text/plain', 1],
    [{ id: ' é' }, 'text/plain', 1],
    [{ id: 'a' }, 'application/x-www-form-urlencoded', 1],
  ];
  for (const [index, [headers, type, largest]] of cases.entries()) {
    const { client, sizes } = await observe(t);
    const send = () => client.queue(`headers-${index}`).send(new Value('x', type), { headers });
    const results = await Promise.all(numbers(6).map(send));

    const found = (await messages(t, `headers-${index}`)).map((it) => [it.headers, it.value.contentType]);
    assert.deepEqual(found, Array(6).fill([headers, type]));
    assert.equal(new Set(results.map(({ id }) => id)).size, 6);
    assert.equal(sizes().at(-1), largest);
  }
});

test('a publish with its own idempotency key repeats a batch of one', async (t) => {
  const topic = connect(t).topic('own-key');
  const first = await topic.publishAll([{ value: 'x' }], { idempotencyKey: 'own' });

  assert.deepEqual(await topic.publish('x', { idempotencyKey: 'own' }), first);
});

test('a large value travels alone', async (t) => {
  const { client, sizes } = await observe(t);
  await Promise.all(numbers(10).map(() => client.queue('alone').send(new Uint8Array(40_000))));

  assert.deepEqual(sizes(), Array(10).fill(1));
});

test("only a single request runs in a caller's context", async (t) => {
  const caller = new AsyncLocalStorage();
  const seen = [];
  const client = caller.run('creator', () => connect(t));
  const { request } = http;
  t.mock.method(http, 'request', (options) => {
    if (options.path.startsWith('/v1/queues/contexts/')) seen.push(caller.getStore());
    return request(options);
  });

  for (const count of [5, 10]) {
    await Promise.all(numbers(count).map((text) => caller.run(text, () => client.queue('contexts').send(text))));
  }
  assert.deepEqual(seen, [...numbers(5), ...numbers(4), undefined]);
});

test('each call has its own error after a lost response', async (t) => {
  await connect(t).queue('full').configure({ max_length: 7 });
  const { client } = await observe(t, { shared: () => true });
  const results = await Promise.allSettled(sendEach(client, 'full', 10));

  const errors = results.filter(({ reason }) => reason).map(({ reason }) => [reason.code, reason.effect]);
  assert.deepEqual(errors, Array(3).fill(['queue_full', 'none']));
  assert.equal((await stored(t, 'full')).length, 7);
});

test('retries share requests', async (t) => {
  const held = gate();
  let responses = 0;
  const steps = { single: held.step, shared: () => ++responses <= 2 };
  const { client, sizes } = await observe(t, steps, { attemptTimeout: '1h' });
  const sends = sendEach(client, 'retried', MAX_IN_FLIGHT + 200);
  await until(() => sizes().filter((size) => size > 1).length > 2);
  held.open();
  await Promise.all(sends);

  assert.deepEqual(await stored(t, 'retried'), numbers(MAX_IN_FLIGHT + 200));
});

test('a burst has a bounded number of requests in flight', async (t) => {
  const { client, sizes } = await observe(t);
  const inFlight = MAX_IN_FLIGHT + 12 * 100;
  const stop = new AbortController();
  const sends = sendEach(client, 'burst', inFlight);
  const stopped = client.queue('burst').send('x', { signal: stop.signal });
  sends.push(...sendEach(client, 'burst', 250));

  stop.abort();
  assert.deepEqual(await failure(stopped), ['AbortError', 'none']);
  await Promise.all(sends);
  assert.equal(sizes().at(-1), 100);
  assert.equal((await messages(t, 'burst')).length, inFlight + 250);
});

test('an abort ends only its own call, and reports whether that had left', async (t) => {
  const held = gate();
  const { client } = await observe(t, { shared: held.step });
  const queue = client.queue('aborted');
  const early = new AbortController();
  const late = new AbortController();
  const alone = sendEach(client, 'aborted', MAX_IN_FLIGHT);
  const sends = [late.signal, early.signal, undefined].map((signal, index) => queue.send(`1${index}`, { signal }));

  early.abort();
  assert.deepEqual(await failure(sends[1]), ['AbortError', 'none']);
  await until(() => held.hasArrived);
  late.abort();
  assert.deepEqual(await failure(sends[0]), ['AbortError', 'unknown']);

  held.open();
  await Promise.all([...alone, sends[2]]);
  assert.deepEqual(await stored(t, 'aborted'), [...numbers(MAX_IN_FLIGHT), '10', '12']);
});

test('a timeout ends only its own call', async (t) => {
  const held = gate();
  const { client } = await observe(t, { single: held.step }, { attemptTimeout: '1h' });
  const patient = sendEach(client, 'timeouts', 6);

  assert.deepEqual(await failure(client.queue('timeouts').send('x', { timeout: 100 })), ['UnreachableError', 'none']);
  held.open();
  await Promise.all(patient);
  assert.deepEqual(await stored(t, 'timeouts'), numbers(6));
});

test('closing reports whether each call has left', async (t) => {
  const held = gate();
  const { client } = await observe(t, { single: held.step, shared: held.step });
  const outcomes = Promise.all(sendEach(client, 'closed', MAX_IN_FLIGHT + 101).map(failure));
  await until(() => held.hasArrived);
  await client.close();

  assert.deepEqual((await outcomes).slice(-2), [
    ['ClosedError', 'unknown'],
    ['ClosedError', 'none'],
  ]);
});
