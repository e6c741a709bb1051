// What workers, resolvers and loss notifications cost, counted in requests and bytes.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import { test } from 'node:test';
import { connect, forward, proxy, serve, server, until, warnings } from './setup.js';

/** Starts a proxy whose `relay` passes on each response of the node, and returns its URL. */
function relaying(t, relay) {
  return serve(t, (request, response) => {
    const { method, headers } = request;
    const upstream = request.pipe(http.request(server.url + request.url, { method, headers, agent: false }));
    response.on('close', () => upstream.destroy());
    upstream.on('error', () => response.destroy());
    upstream.on('response', async (message) => {
      message.on('error', () => response.destroy());
      await Promise.resolve(relay(message, response, request)).catch(() => response.destroy());
    });
  });
}

function passOn(message, response) {
  message.pipe(response.writeHead(message.statusCode, message.headers));
}

test('draining a queue takes few writes per job', async (t) => {
  const total = 1200;
  let writes = 0;
  const url = await proxy(t, ({ method }, step) => (writes += method === 'POST' && step === 'request' ? 1 : 0));
  const queue = connect(t).queue('drained');
  for (let sent = 0; sent < total; sent += 100) await queue.sendAll(Array(100).fill({ value: 'x' }));
  const shutdown = new AbortController();
  let jobs = 0;
  const handler = () => ++jobs === total && shutdown.abort();
  await connect(t, { url }).queue('drained').work(handler, { concurrency: 60, signal: shutdown.signal });
  const { items } = await connect(t).api.queuesList();
  assert.deepEqual([jobs, items.find(({ name }) => name === 'drained')?.length ?? 0], [total, 0]);
  assert.ok(writes < total / 4, `${writes} writes`);
});

test('each job of a batched acknowledgement has its own result', async (t) => {
  const queue = connect(t).queue('batched');
  await queue.sendAll(['lone', 'stale', 'good'].map((value) => ({ value })));
  const returned = new Map();
  let acks = 0;
  const url = await proxy(t, async (request, step) => {
    if (!request.url.includes('/ack') || step !== 'response' || ++acks > 1) return;
    await until(() => returned.size === 3);
    await queue.deleteMessage(returned.get('stale'));
  });
  const shutdown = new AbortController();
  const errors = [];
  const onError = (error, job) => (errors.push([job.text(), error.reason]), shutdown.abort());
  // With a free handler, a receive is waiting, so the acknowledgements travel without one.
  const options = { concurrency: 4, visibility: '1h', signal: shutdown.signal, onError };
  await connect(t, { url })
    .queue('batched')
    .work((job) => returned.set(job.text(), job.message.id), options);
  assert.deepEqual([acks, errors], [2, [['stale', 'revoked']]]);
});

test("a worker that stops leaves no position or session, also in the caller's session", async (t) => {
  const logged = warnings(t);
  const c = connect(t);
  const queue = c.queue('withdrawn');
  await queue.configure({});
  for (const session of [undefined, await c.session('1h')]) {
    const shutdown = new AbortController();
    const worker = queue.work(() => undefined, { session, signal: shutdown.signal });
    await until(async () => (await queue.show()).waiting === 1);
    shutdown.abort();
    await worker;
    await until(async () => !(await queue.show()).waiting);
    assert.equal((await c.api.sessionsList()).items.length, 1);
  }
  assert.deepEqual(logged, []);
});

test('a worker replaces its lost session, and does without one at a full quota', async (t) => {
  warnings(t);
  const receives = [];
  let isFull = false;
  const url = await serve(t, (request, response) => {
    if (request.url.includes('/receive')) receives.push(new URL(request.url, url).searchParams.get('session'));
    if (!isFull || request.url !== '/v1/sessions') return forward(t, request, response);
    response.writeHead(507).end('{"code":"quota_exceeded","retry":"after_change","effect":"none"}');
  });
  const c = connect(t);
  const shutdown = new AbortController();
  const errors = [];
  const options = { signal: shutdown.signal, onError: (error) => errors.push(error) };
  const worker = connect(t, { url })
    .queue('sessions')
    .work(() => shutdown.abort(), options);
  await until(() => receives.length > 0);
  await c.api.sessionsDelete({ id: receives[0] });
  await until(() => receives.at(-1) !== receives[0]);
  isFull = true;
  await c.api.sessionsDelete({ id: receives.at(-1) });
  await until(() => receives.at(-1) === null);
  await c.queue('sessions').send('x');
  await worker;
  assert.deepEqual(errors, []);
});

test('all locks of a client share one loss channel', async (t) => {
  warnings(t);
  let reads = 0;
  const url = await relaying(t, (message, response, request) => {
    if (request.method === 'GET' && request.url !== '/livez') {
      reads++;
      response.on('close', () => reads--);
    }
    passOn(message, response);
  });
  const c = connect(t, { url });
  // These are more than a frame can name. No renewal is due during the test.
  const signals = [];
  for (let i = 0; i < 120; i++) signals.push((await c.lock(`channel-${i}`).acquire({ ttl: '1h' })).signal);
  for (const i of [0, 119]) {
    await connect(t).api.locksDelete({ name: `channel-${i}` });
    await until(() => signals[i].aborted);
  }
  await until(() => reads === 1);
  assert.equal(signals[1].aborted, false);
  await c.close();
});

test('a loss before the channel opens is reported', async (t) => {
  warnings(t);
  const c = connect(t);
  const held = await c.lock('broken-early').acquire({ ttl: '1h' });
  await c.api.locksDelete({ name: 'broken-early' });
  await until(() => held.signal.aborted);
});

test('renewals that are due together share a few requests', async (t) => {
  warnings(t);
  let renewals = 0;
  const url = await proxy(t, (request, step) => {
    if (request.url === '/v1/renewals' && step === 'response') renewals++;
  });
  const c = connect(t, { url });
  const sessions = await Promise.all(Array.from({ length: 40 }, () => c.session('1h')));
  const signals = sessions.map(({ signal }) => signal);
  const admin = connect(t);
  for (const session of sessions) await admin.api.sessionsDelete({ id: session.id });
  await until(() => signals.every(({ aborted }) => aborted));
  assert.ok(renewals < sessions.length, `${renewals} requests`);
  await c.close();
});

test('a resolver downloads only the change', async (t) => {
  let bytes = 0;
  const url = await relaying(t, (message, response) => {
    passOn(message, response);
    message.on('data', (chunk) => (bytes += chunk.length));
  });
  const service = connect(t).service('large');
  const register = (i) => service.register({ id: `i${i}`, address: 'h', ttl: '1h' });
  for (let i = 0; i < 50; i++) await register(i);
  const resolver = await connect(t, { url }).service('large').resolver();
  bytes = 0;
  await register(50);
  await until(() => resolver.instances.length === 51);
  assert.ok(bytes < 1000, `${bytes} bytes`);
});

test("a resolver follows protect and the service's other settings", async (t) => {
  warnings(t);
  const service = connect(t).service('protected');
  const resolver = await service.resolver();
  await service.register({ id: 'a', address: 'h', ttl: '1h', weight: 1000 });
  const b = await service.register({ id: 'b', address: 'h', ttl: '1h', zone: 'east' });
  await b.update({ status: 'critical' });
  await until(() => resolver.instances.length === 1 && resolver.instances[0].id === 'a');
  assert.equal(resolver.pick({ zone: 'east' }).id, 'a');
  await service.configure({ protect: 0.9, strategy: 'weighted' });
  await until(() => resolver.isDegraded && resolver.instances.length === 2);
  assert.equal(resolver.pick({ zone: 'east' }).id, 'b');
  assert.ok(Array.from({ length: 100 }, () => resolver.pick()).filter(({ id }) => id === 'a').length > 80);
  await b.update({ status: 'passing' });
  await until(() => !resolver.isDegraded);
  await b.update({ status: 'critical' });
  await until(() => resolver.isDegraded);
  await service.delete();
  await until(() => !resolver.isDegraded && resolver.instances.length === 1);
});

test('a mirror loads a large snapshot through a buffering proxy', async (t) => {
  let parts = 0;
  const url = await relaying(t, async (message, response) => {
    const body = Buffer.concat(await message.toArray());
    parts = Math.max(parts, body.toString().split('"type":"snapshot"').length - 1);
    await once(response.writeHead(message.statusCode, message.headers).end(body), 'close');
  });
  const { kv } = connect(t);
  for (let i = 0; i < 4; i++) await kv.put(`buffered/${i}`, 'x'.repeat(900_000));
  const mirror = await connect(t, { url }).kv.mirror('buffered/');
  assert.ok(parts > 2, `${parts} parts`);
  await kv.put('buffered/next', 'x');
  await until(() => mirror.size === 5);
});

test('assignments download only the change, and each has the view of its slots', async (t) => {
  let bytes = 0;
  let beforeMemberRead;
  const url = await serve(t, async (request, response) => {
    if (request.method === 'GET' && request.url.includes('/members/')) await beforeMemberRead?.();
    const write = response.write.bind(response);
    if (request.url.startsWith('/v1/groups/')) response.write = (chunk) => ((bytes += chunk.length), write(chunk));
    forward(t, request, response);
  });
  const c = connect(t);
  const group = c.group('large');
  const others = await Promise.all([...'abcd'].map((id) => group.join(id, { value: 'x'.repeat(4000) })));
  const proxied = connect(t, { url });
  const assignments = (await proxied.group('large').join('me')).assignments(64);
  const expectCurrent = async () => {
    const { value } = await assignments.next();
    const { view, members } = await group.show({ slots: 64 });
    assert.deepEqual(value, { view, slots: members.at(-1).slots });
  };
  await expectCurrent();
  assert.ok(bytes > 16_000, `${bytes} bytes`);

  bytes = 0;
  await others.pop().leave();
  await c.kv.put('unrelated', '');
  await expectCurrent();
  assert.ok(bytes < 4000, `${bytes} bytes`);

  await others.pop().leave();
  beforeMemberRead = () => others[0].leave();
  await expectCurrent();
  assert.equal((await group.show()).size, 2);
  await proxied.close();
});
