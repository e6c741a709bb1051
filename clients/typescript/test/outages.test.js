// Failures of proxies and nodes that the conformance suite does not inject.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import dns from 'node:dns';
import { on, once } from 'node:events';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import net from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import tls from 'node:tls';
import { promisify } from 'node:util';
import { ProtocolError, TlsError } from 'coracle-client';
import { connect, forward, proxy, serve, server, until, warnings } from './setup.js';

/** Starts a TLS proxy for the node. While it `isBroken`, it responds to handshakes in plain text. */
async function tlsProxy(t, host = '127.0.0.1') {
  const cwd = await mkdtemp(join(tmpdir(), 'coracle-tls-'));
  t.after(() => rm(cwd, { recursive: true }));
  const cert = (...args) => promisify(execFile)(process.env.CORACLE_BIN, ['cert', ...args, '--dir', '.'], { cwd });
  await cert('authority');
  await cert('node', 'n1', host);
  const read = (name) => readFile(join(cwd, name), 'utf8');
  const secure = tls.createServer({ cert: await read('n1.pem'), key: await read('n1.key') }, (socket) => {
    const upstream = net.connect(new URL(server.url).port, '127.0.0.1').on('error', () => socket.destroy());
    socket.on('error', () => undefined).on('close', () => upstream.destroy());
    socket.pipe(upstream).pipe(socket);
  });
  const sockets = [];
  const cut = () => sockets.splice(0).forEach((socket) => socket.destroy());
  const state = { isBroken: false, cut, ca: await read('nodes-ca.pem') };
  const listener = net.createServer((socket) => {
    sockets.push(socket.on('error', () => undefined));
    if (state.isBroken) socket.once('data', () => socket.end('HTTP/1.1 400 Bad Request\r\n\r\n'));
    else secure.emit('connection', socket);
  });
  await once(listener.listen(0, '127.0.0.1'), 'listening');
  t.after(() => {
    listener.close();
    cut();
  });
  return Object.assign(state, { url: `https://127.0.0.1:${listener.address().port}` });
}

test('after a page that is not from Coracle, the next call uses the next node', async (t) => {
  const broken = await serve(t, (_, response) => response.writeHead(404).end('<html>'));
  const { kv } = connect(t, { url: [broken, server.url] });
  await assert.rejects(kv.get('a'), ProtocolError);
  assert.equal(await kv.get('a'), undefined);
});

test("a long Retry-After from one node's proxy does not prevent a failover", async (t) => {
  const broken = await serve(t, (_, response) => response.writeHead(503, { 'retry-after': '3600' }).end('<html>'));
  await connect(t, { url: [broken, server.url] }).kv.put('maintenance', '');
});

test('a TLS failure ends a worker at the start, but is an outage once TLS has worked', async (t) => {
  const front = await tlsProxy(t);
  const c = connect(t, { url: front.url, tls: { ca: front.ca } });
  front.isBroken = true;
  await assert.rejects(c.queue('tls').work(assert.fail), TlsError);
  front.isBroken = false;

  const resolver = await c.service('tls').resolver();
  const controller = new AbortController();
  let lastError;
  const options = { signal: controller.signal, onError: (error) => (lastError = error) };
  const worker = c.queue('tls').work(() => controller.abort(), options);
  front.isBroken = true;
  front.cut();
  await Promise.race([worker, until(() => resolver.error instanceof TlsError && lastError instanceof TlsError)]);
  assert.equal(resolver.pick(), undefined);
  front.isBroken = false;
  await c.service('tls').register({ address: '127.0.0.1' });
  await c.queue('tls').send('x');
  await until(() => resolver.pick());
  await worker;
  await c.close();
});

test('a backlog of more renewals than fit in one request is sent when the node recovers', async (t) => {
  const renewed = new Set();
  let isDown = true;
  const url = await serve(t, async (request, response) => {
    if (request.url !== '/v1/renewals') return forward(t, request, response);
    const { instances } = JSON.parse(Buffer.concat(await request.toArray()));
    assert.ok(instances.length <= 500, `${instances.length} renewals in one request`);
    isDown &&= instances.length < 500;
    if (isDown) return response.writeHead(503).end();

    for (const { id } of instances) renewed.add(id);
    response.end(JSON.stringify({ instances: instances.map(() => ({ status: 200, body: { status: 'passing' } })) }));
  });
  const c = connect(t, { url });
  const register = (_, i) => c.service('backlog').register({ id: `i${i}`, address: 'h', ttl: '9s' });
  await Promise.all(Array.from({ length: 520 }, register));
  await until(() => renewed.size === 520);
  await c.close({ timeout: '1m' });
});

test('progress that is not stored delays no renewal, and is sent again', async (t) => {
  const { promise: isStored, resolve: store } = Promise.withResolvers();
  let renewals = 0;
  const url = await proxy(t, async (request, step) => {
    if (request.url.endsWith('/renew')) await isStored;
    else if (request.url === '/v1/renewals' && step === 'response') renewals++;
  });
  const c = connect(t, { url });
  const session = await c.session('9s');
  session.reportProgress(40);
  await until(() => renewals >= 3);
  store();
  await until(async () => (await c.api.sessionsGet({ id: session.id })).progress?.percent === 40);
  await c.close();
});

test('a renewal from before a drain does not undo the drain by arriving late', async (t) => {
  let release;
  const url = await proxy(t, async (request, step) => {
    if (step === 'response' && request.url.includes('/renew')) {
      await new Promise((resolve) => (release ? undefined : (release = resolve)));
    }
  });
  const c = connect(t, { url });
  const registration = await c.service('late').register({ address: '127.0.0.1', ttl: '6s' });
  await until(() => release);
  await registration.drain('1h');
  release();
  for (let i = 0; i < 3; i++) await c.kv.get('a');
  assert.notEqual(registration.state, 'registered');
  await c.close();
});

test('a registration with the default ID returns after a reload, with its latest weight', async (t) => {
  const logged = warnings(t);
  const service = connect(t).service('reloaded');
  const options = { address: '10.0.0.7', port: 80, ttl: '3s' };
  const first = await service.register(options);
  const second = await service.register(options);
  await until(() => logged.length > 0);
  await first.update({ weight: 7 });
  await second.close({ linger: 0 });
  await until(() => first.state === 'registered');
  assert.equal((await service.pick()).weight, 7);
});

test('a call tries the endpoint that another call has left', async (t) => {
  let requests = 0;
  const good = await serve(t, (request, response) =>
    ++requests === 1 ? response.destroy() : forward(t, request, response),
  );
  const bad = net.createServer((socket) => t.after(() => socket.destroy()));
  await once(bad.listen(0, '127.0.0.1'), 'listening');
  t.after(() => bad.close());
  const connections = on(bad, 'connection');
  const accept = async () => (await connections.next()).value[0].on('error', () => undefined);
  const rejectHandshake = (socket) => socket.end('not a handshake');
  const client = connect(t, { url: `https://127.0.0.1:${bad.address().port},${good}` });

  const slow = client.kv.get('slow');
  const held = await accept();
  client.kv.get('overtaking').catch(() => undefined);
  rejectHandshake(await accept());

  // The other call has failed at both endpoints, and is back at the first.
  await accept();
  rejectHandshake(held);
  rejectHandshake(await accept());
  await slow;
});

test('a call returns to an address that was skipped while the event loop was blocked', async (t) => {
  const good = await tlsProxy(t, 'localhost');
  const { port } = new URL(good.url);
  const bad = net.createServer((socket) =>
    socket
      .on('error', () => undefined)
      .resume()
      .end('not a handshake'),
  );
  await once(bad.listen(port, '127.0.0.2'), 'listening');
  t.after(() => bad.close());

  const records = ['127.0.0.2', '127.0.0.1'].map((address) => ({ address, family: 4 }));
  let lookups = 0;
  t.mock.method(dns, 'lookup', async (host, options, callback) => {
    await setImmediate();
    callback(null, records);
    // Node gives up on an address after this time, even if it has connected meanwhile.
    const limit = net.getDefaultAutoSelectFamilyAttemptTimeout();
    if (++lookups === 2) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2 * limit);
  });

  await connect(t, { url: `https://localhost:${port}`, tls: { ca: good.ca } }).kv.get('k');
});
