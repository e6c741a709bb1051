// Clients whose URLs lead to no cluster, or to two.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startServer } from 'coracle-client/testing';
import { PATIENCE, connect, forward, serve, until, warnings } from './setup.js';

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

test('a switch to another cluster ends everything that belongs to the old one', async (t) => {
  warnings(t);
  const [first, second] = [await startServer(), await startServer()];
  const [old, next] = [first.client(), second.client()];
  let to = first.url;
  let polls = 0;
  const url = await serve(t, (request, response) => {
    if (request.url.includes('wait=')) polls++;
    return forward(t, request, response, { to });
  });
  const c = connect(t, { url });
  t.after(() => Promise.all([old, next].map((client) => client.close())));
  t.after(() => Promise.all([first.stop(), second.stop()]));
  await old.kv.put('k/old', '');
  await old.service('web').register({ address: 'old', ttl: '1h' });
  await old.queue('q').send('x');
  await old.topic('t').configure({});
  await old.topic('t').publish('old');
  // The new cluster has changed at revisions that the old one has already passed.
  await next.kv.put('k/new', '');
  await next.service('web').register({ address: 'new', ttl: '1h' });
  await next.topic('t').configure({});
  await next.topic('t').publish('new');
  for (let i = 0; i < 20; i++) await next.kv.put('filler', '');

  const held = await c.lock('a').acquire({ ttl: '1h' });
  const [job] = await c.queue('q').receive({ visibility: '1h' });
  const [mirror, resolver] = [await c.kv.mirror('k/'), await c.service('web').resolver()];
  const signal = AbortSignal.timeout(PATIENCE);
  const messages = c.topic('t').subscribe({ after: 0, signal });
  const strict = c.kv.watch({ prefix: 'k/', onGap: 'error', signal });
  const find = async (stream, type) => {
    for (;;) {
      const { value } = await stream.next();
      if (value.type === type) return value;
    }
  };
  await Promise.all([find(messages, 'messages'), find(strict, 'snapshot')]);
  const waiting = c.queue('idle').receive({ visibility: '1h', wait: '1m' });
  await until(() => polls >= 2);

  to = second.url;
  await c.queue('idle').send('y');
  assert.throws(() => held.check(), /another cluster/);
  assert.throws(() => job.check(), /another cluster/);
  assert.equal((await waiting)[0].text(), 'y');
  await until(() => mirror.has('k/new') && resolver.pick().address === 'new');
  assert.deepEqual([...mirror.keys()], ['k/new']);
  await find(messages, 'gap');
  assert.equal((await find(messages, 'messages')).messages[0].value.text(), 'new');
  await assert.rejects(find(strict, 'change'), { code: 'epoch_changed' });
  await c.close();
});
