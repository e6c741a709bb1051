import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { ClosedError, Coracle, InvalidError, Value } from 'coracle-client';
import { connect, forward, serve } from './setup.js';

test('wrong arguments are rejected before anything is sent', async (t) => {
  let requests = 0;
  const c = connect(t, { url: await serve(t, (_, response) => response.end(String(++requests))) });
  const calls = [
    () => c.kv.put('a', { a: 1 }),
    () => c.kv.put('a', 7),
    () => c.kv.put('a', undefined),
    () => c.kv.put(undefined, 'x'),
    () => c.kv.put('', 'x'),
    () => c.kv.put('\ud800', 'x'),
    () => c.kv.put('a', '\ud800'),
    () => c.kv.put('a', 'x', null),
    () => c.kv.put('a', 'x', { fense: { claim: 'locks/a', token: 1 } }),
    () => c.kv.put('a', 'x', { fence: 7 }),
    () => c.kv.put('a', 'x', { fence: [] }),
    () => c.kv.put('a', 'x', { ifMatch: NaN }),
    () => c.kv.put('a', 'x', { ifAbsent: 'false' }),
    () => c.kv.put('a', 'x', { ttl: '30' }),
    () => c.kv.put('a', 'x', { ttl: Infinity }),
    () => c.kv.put('a', 'x', { session: 'abc' }),
    () => c.kv.put('a', 'x', { signal: new AbortController() }),
    () => c.kv.put('a', 'x', { traceparent: 'a\r\nb: c' }),
    () => c.kv.put('a', new Value('x', 'text/plain\r\nb: c')),
    () => c.kv.put('a', Value.json({ n: NaN })),
    () => c.kv.put('a', Value.json(1n)),
    () => c.kv.put('a', Value.json(undefined)),
    () => c.kv.put('a', 'x', { timeout: 0 }),
    () => c.kv.list('config/'),
    () => c.kv.deleteRange({ prefix: null }),
    () => c.kv.watch({ key: 'a', prefix: 'b' }),
    () => c.kv.mirror(),
    () => c.lock('..'),
    () => c.lock(7),
    () => c.locks('ab'),
    () => c.locks([]),
    () => c.lock('a').run({ wait: '1s' }),
    () => c.lock('a').acquire({ wait: -1 }),
    () => c.counter('a').add(1.5),
    () => c.counter('a').add(2 ** 53),
    () => c.queue('a').send('x', { headers: { n: 1 } }),
    () => c.queue('a').work(() => undefined, { concurrency: 0 }),
    () => c.queue('a').configure({ retry: { min: 'soon', max: '1m' } }),
    () => c.service('a').register({ port: 80 }),
    () => c.service('a').register({ address: '127.0.0.1', meta: new Map([['a', 'b']]) }),
    () => c.service('a').instances({ meta: new Map([['a', 'b']]) }),
    () => c.group('a').join('.'),
    () => c.txn().ack('r1:1-0.2'),
    () => c.api.locksGet({}),
  ];
  for (const call of calls) await assert.rejects(async () => call(), InvalidError, String(call));
  assert.equal(requests, 0);
});

test('settings are validated, and errors show no secrets', () => {
  const wrong = [
    { url: '7070' },
    { url: '10.0.1:7070' },
    { url: 'ftp://host' },
    { url: 'http:/n1:7070' },
    { url: 'http://a:7070 http://b:7070' },
    { url: 'http://a:7070/v1' },
    { url: 'http://ann:secret@host' },
    { url: 'http://host?token=secret' },
    { url: [] },
    { token: 'secret\nsecret' },
    { user: 'ann' },
    { password: 'secret' },
    { tls: { key: 'secret' } },
    { tls: { keyFile: '-----BEGIN secret' } },
    { timeout: 0 },
    { keepAlive: true },
    { env: { CORACLE_TIMEOUT: 'soon' } },
    { env: { CORACLE_URL: ' ' } },
    { env: { CORACLE_TOKEN: '\n' } },
  ];
  for (const options of wrong) {
    const isInvalid = (error) => error instanceof InvalidError && !inspect(error).includes('secret');
    assert.throws(() => new Coracle({ env: {}, ...options }), isInvalid, inspect(options));
  }
  const { endpoints } = new Coracle({ env: { CORACLE_URL: 'a:1, https://[::1]:2/coracle/,', CORACLE_TIMEOUT: '3' } });
  assert.deepEqual(endpoints, ['http://a:1', 'https://[::1]:2/coracle']);
});

test('a closed client rejects every kind of call', async (t) => {
  const c = connect(t);
  const mirror = await c.kv.mirror('closed/');
  await c.close();
  const calls = [
    () => c.kv.get('a'),
    () => c.kv.watch().next(),
    () => c.kv.mirror('a'),
    () => mirror.get('a'),
    () => c.session(),
    () => c.lock('a').run(assert.fail),
    () => c.queue('a').work(assert.fail),
    () => c.queue('a').receive(),
    () => c.service('a').register({ address: '127.0.0.1' }),
    () => c.service('a').resolver(),
    () => c.group('a').join('m'),
    () => c.barrier('a').enter('m'),
    () => c.api.cluster(),
  ];
  for (const call of calls) await assert.rejects(async () => call(), ClosedError, String(call));
});

test('an inline value is never guessed', async (t) => {
  for (const value of ['quoted', 1.1, null]) {
    const page = { items: [{ value, content_type: 'application/json' }] };
    const url = await serve(t, (request, response) => response.end(JSON.stringify(page)));
    await assert.rejects(connect(t, { url }).kv.list(), { name: 'ProtocolError', message: /upgrade the server/ });
  }
});

test('a worker ends with the advice to upgrade a server that does not know its parameters', async (t) => {
  const url = await serve(t, (request, response) => {
    if (!request.url.includes('detach=')) return forward(t, request, response);
    response.writeHead(400).end('{"code":"unknown_parameter","retry":"never","effect":"none"}');
  });
  const working = connect(t, { url })
    .queue('unknown')
    .work(() => undefined);
  await assert.rejects(working, { code: 'unknown_parameter', message: /upgrade the server/ });
});

test('a path is not taken for a host name outside a web page', () => {
  for (const url of ['/coracle', './coracle']) assert.throws(() => new Coracle({ url, env: {} }), InvalidError);
});
