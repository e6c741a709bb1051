// Clients whose URLs lead to no cluster, or to two.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startServer } from 'coracle-client/testing';
import { connect, forward, serve, until, warnings } from './setup.js';

test('a client warns once if its first calls reach no node, but not during a long poll', async (t) => {
  const logged = warnings(t);
  const controller = new AbortController();
  const { signal } = controller;
  const url = await serve(t, ({ socket }) => socket.destroy());
  const calls = [connect(t).queue('idle').receive({ visibility: '1m', wait: '1m', signal })];
  calls.push(connect(t, { url }).kv.get('a', { signal }));
  await until(() => logged.length > 0);
  controller.abort();
  await Promise.allSettled(calls);
  assert.equal(logged.length, 1, logged.join('\n'));
  assert.ok(logged[0].includes(`no node has responded yet at ${url}`));
});

test("the keep-alive thread stays with the client's cluster, and the client follows the thread", async (t) => {
  const other = await startServer();
  t.after(() => other.stop());
  let state = 'up';
  let renewalsAtOther = 0;
  const first = await serve(t, (request, response) => {
    if (state === 'down') return request.socket.destroy();
    return forward(t, request, response, { to: state === 'up' ? undefined : other.url });
  });
  const second = await serve(t, (request, response) => {
    if (request.url.includes('/renew')) renewalsAtOther++;
    return forward(t, request, response, { to: other.url });
  });
  const c = connect(t, { url: [first, second], keepAlive: 'thread' });
  const registration = await c.service('web').register({ address: '127.0.0.1', ttl: '3s' });
  const isAtOther = async () => (await other.client().service('web').instances()).length > 0;

  state = 'down';
  await until(() => renewalsAtOther >= 4);
  assert.deepEqual([registration.state, await isAtOther()], ['suspended', false]);
  state = 'replaced';
  await until(isAtOther);
  await c.close();
});

test('a wait is repeated exactly if an older server rejects a shorter one', async (t) => {
  const waits = [];
  const url = await serve(t, (request, response) => {
    waits.push(new URL(request.url, 'http://node').searchParams.get('wait'));
    if (waits.length === 1) request.socket.destroy();
    else if (waits.at(-1) === waits[0]) response.end('{"items":[]}');
    else response.writeHead(422).end('{"code":"idempotency_key_reused","retry":"never"}');
  });
  await connect(t, { url }).api.queuesReceive({ name: 'q', wait: '1m' });
  assert.equal(waits.at(-1), '60000ms');
});
