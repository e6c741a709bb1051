// What background work does and logs when no caller is waiting for it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { connect, forward, serve, until, warnings } from './setup.js';

setFlagsFromString('--expose-gc');
const collectGarbage = runInNewContext('gc');

test('the deliveries that a program has dropped are requeued without a failure', async (t) => {
  const logged = warnings(t);
  const queue = connect(t).queue('dropped');
  await queue.configure({ max_deliveries: 1, visibility: '1h' });
  await queue.sendAll(Array.from({ length: 5 }, () => ({ value: 'x' })));
  const keepFirst = async () => (await queue.receive({ max: 5 }))[0];
  const kept = await keepFirst();
  await until(() => (collectGarbage(), logged.length === 4));
  const { ready, in_flight, dead } = await queue.show();
  assert.deepEqual([ready, in_flight, dead], [4, 1, 0]);
  assert.match(logged[0], /queues\/dropped was requeued/);
  await kept.ack();
});

test('a dropped delivery stays in flight if the program has its receipt or signal', async (t) => {
  const logged = warnings(t);
  const queue = connect(t).queue('destructured');
  await queue.configure({ visibility: '1h' });
  await queue.sendAll(Array.from({ length: 5 }, () => ({ value: 'x' })));
  const take = async () => {
    const [a, b, c, d] = await queue.receive({ max: 5 });
    return { receipts: [a.receipt, b.message.receipt, { ...c }.receipt], signal: d.signal };
  };
  const { receipts, signal } = await take();
  await until(() => (collectGarbage(), logged.length > 0));
  assert.deepEqual([(await queue.show()).in_flight, signal.aborted], [4, false]);
  for (const receipt of receipts) await queue.ack(receipt);
});

for (const [name, length, afterClose] of [
  ['nothing', 0, () => undefined],
  ['its job', 1, (_, job) => job.isOpen],
  ['a read', 1, (client) => client.kv.get('a').catch(() => undefined)],
  [
    'a lock',
    1,
    (client) =>
      client
        .lock('a')
        .acquire()
        .catch(() => undefined),
  ],
  [
    'a stream',
    1,
    (client) =>
      client
        .changes()
        .next()
        .catch(() => undefined),
  ],
]) {
  test(`a handler that learns of the client's close from ${name} is ${length ? 'repeated' : 'acknowledged'}`, async (t) => {
    const client = connect(t);
    const queue = client.queue(name.replace(' ', '-'));
    await Promise.all([queue.send('x'), client.kv.mirror('idle/'), client.service('idle').resolver()]);
    const observer = connect(t).queue(queue.name);
    await observer.configure({ visibility: '1h' });
    const handler = async (job) => {
      await observer.show();
      void client.close();
      await observer.show();
      await afterClose(client, job);
    };
    await assert.rejects(queue.work(handler, { concurrency: 2 }), { name: 'ClosedError' });
    await client.close();
    assert.equal((await observer.show()).length, length);
  });
}

test('a shutdown requeues the messages whose handlers have not started', async (t) => {
  const queue = connect(t).queue('unstarted');
  await queue.configure({ max_deliveries: 1 });
  await queue.sendAll(Array.from({ length: 4 }, () => ({ value: 'x' })));
  const shutdown = new AbortController();
  await queue.work(() => shutdown.abort(), { concurrency: 4, signal: shutdown.signal });
  const { ready, length, dead } = await queue.show();
  assert.deepEqual([ready, length, dead], [3, 3, 0]);
});

test("a subscription's handler that returns without noticing its time limit is acknowledged", async (t) => {
  const logged = warnings(t);
  const topic = connect(t).topic('slow');
  const subscription = topic.subscription('s');
  await subscription.configure({ visibility: '1h' });
  await topic.publish('x');
  const shutdown = new AbortController();
  const errors = [];
  const handler = () => until(() => logged.length > 0).then(() => shutdown.abort());
  await subscription.work(handler, { timeLimit: 1, signal: shutdown.signal, onError: (error) => errors.push(error) });
  assert.match(logged[0], /time limit/);
  assert.deepEqual([errors, await subscription.receive()], [[], []]);
});

test('a registration, a membership, a session and a resolver log why they end', async (t) => {
  const logged = warnings(t);
  let isForbidden = false;
  let watch;
  const url = await serve(t, (request, response) => {
    if (request.method === 'GET' && request.url.includes('/services/')) watch = response;
    if (!isForbidden || request.method !== 'GET' || !request.url.includes('/services/'))
      return forward(t, request, response);
    response.writeHead(403).end('{"code":"permission_denied","retry":"never"}');
  });
  const c = connect(t, { url });
  await c.service('ends').register({ id: 'i', address: '127.0.0.1', ttl: '3s' });
  await c.service('ends').resolver();
  await c.group('ends').join('m');
  const { id } = await c.session('3s');
  isForbidden = true;
  watch.destroy();
  await c.api.servicesInstancesDelete({ name: 'ends', id: 'i' });
  await c.group('ends').remove('m');
  await c.api.sessionsDelete({ id });
  const expected = [
    'services/ends/i is no longer',
    'services/ends has stopped',
    'groups/ends/m is no',
    `${id} is lost`,
  ];
  await until(() => expected.every((text) => logged.join().includes(text)));
  await c.close();
});

test('a member ignores a removal before its join', async (t) => {
  warnings(t);
  const admin = connect(t);
  let renewals = 0;
  const url = await serve(t, async (request, response) => {
    if (request.method === 'PUT') {
      const session = new URL(request.url, url).searchParams.get('session');
      await admin.api.groupsMembersPut({ name: 'undone', id: 'm', session, body: '' });
      await admin.group('undone').remove('m');
    }
    if (request.url.includes('/renew')) renewals += 1;
    forward(t, request, response);
  });
  const member = await connect(t, { url }).group('undone').join('m', { ttl: '3s' });
  await until(() => renewals >= 2 || member.signal.aborted);
  assert.equal(member.signal.aborted, false);
  await admin.group('undone').remove('m');
  await until(() => member.signal.aborted);
});

test('a resolver follows unequal weights by default', async (t) => {
  const logged = warnings(t);
  const service = connect(t).service('weights');
  for (const weight of [99, 1]) await service.register({ address: '127.0.0.1', port: weight, weight });
  const resolver = await service.resolver();
  const light = (options) => Array.from({ length: 1000 }, () => resolver.pick(options)).filter((it) => it.weight === 1);
  assert.ok(light().length < 50);
  assert.equal(light({ strategy: 'round_robin' }).length, 500);
  assert.deepEqual(logged, []);
});
