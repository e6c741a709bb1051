import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { AbortError, ClaimLostError, ClosedError } from 'coracle-client';
import { connect, proxy, server, until } from './setup.js';

const admin = server.client();
const sessions = async () => (await admin.api.sessionsList()).items;

/** Each starts something that lasts for an hour, and checks that the cluster has none of it. */
const operations = {
  lock: {
    start: (c, name, signal) => c.lock(name).acquire({ wait: '1s', ttl: '1h', signal }),
    isClean: async () => (await admin.api.locksList()).items.length === 0,
  },
  'lock in a shared session': {
    prepare: (c) => c.session('1h'),
    start: (c, name, signal, session) => c.lock(name).acquire({ wait: '1s', session, signal }),
    isClean: async () => (await admin.api.locksList()).items.length === 0,
  },
  receive: {
    prepare: (_, name) => admin.queue(name).send('x'),
    start: (c, name, signal) => c.queue(name).receive({ visibility: '1h', signal }),
    isClean: async (name) => (await admin.queue(name).show()).ready === 1,
  },
  register: {
    start: (c, name, signal) => c.service(name).register({ address: '127.0.0.1', ttl: '1h', signal }),
    isClean: async (name) => (await admin.service(name).instances()).length === 0,
  },
  join: {
    start: (c, name, signal) => c.group(name).join('m', { ttl: '1h', signal }),
    isClean: async (name) => (await admin.group(name).show()).size === 0,
  },
  'double barrier': {
    prepare: (_, name) => admin.barrier(name).create({ kind: 'double', parties: 1 }),
    start: (c, name, signal) => c.barrier(name).enter('m', { wait: '1s', ttl: '1h', signal }),
    isClean: async (name) => (await admin.barrier(name).show()).inside === 0,
  },
};

for (const [kind, { prepare, start, isClean }] of Object.entries(operations)) {
  for (const by of ['abort', 'close']) {
    test(`${kind}: ${by} at any request or response leaves nothing behind`, async (t) => {
      for (let point = 1; ; point++) {
        const name = `${kind}-${by}-${point}`;
        const controller = new AbortController();
        let steps = -Infinity;
        let inProxy = 0;
        const url = await proxy(t, (_, step) => {
          inProxy += step === 'request' ? 1 : -1;
          if (++steps !== point) return;
          if (by === 'abort') controller.abort();
          else void c.close({ timeout: '1m' });
        });
        const c = connect(t, { url });
        const prepared = await prepare?.(c, name);
        steps = 0;
        const error = await start(c, name, controller.signal, prepared).then(
          () => undefined,
          (failure) => failure,
        );
        steps = -Infinity;
        if (!error) {
          assert.ok(point > 2);
          assert.equal(await isClean(name), false);
          await c.close({ timeout: '1m' });
          assert.ok(await isClean(name));
          break;
        }
        assert.ok(error instanceof (by === 'abort' ? AbortError : ClosedError), error.stack);
        await until(async () => inProxy === 0 && (await isClean(name)));
      }
      for (const { id } of await sessions()) await admin.api.sessionsDelete({ id });
    });
  }
}

test('an aborted write says whether it may have been applied', async (t) => {
  const controller = new AbortController();
  const c = connect(t, { url: await proxy(t, () => controller.abort('enough')) });
  const { signal } = controller;
  await assert.rejects(c.kv.put('a', '1', { signal }), { name: 'AbortError', effect: 'unknown', cause: 'enough' });
  await assert.rejects(c.kv.put('a', '2', { signal }), { name: 'AbortError', effect: 'none' });
});

test("the caller's signal reaches the block, and the lock is released", async (t) => {
  const lock = connect(t).lock('forwarded');
  const controller = new AbortController();
  const block = ({ signal }) => {
    controller.abort();
    return setTimeout(1e6, undefined, { signal });
  };
  await assert.rejects(lock.run(block, { signal: controller.signal }), { name: 'AbortError' });
  await lock.run(() => undefined);
});

test('a block that a loss aborts fails with the loss, but keeps an error of its own', async (t) => {
  const lock = connect(t).lock('broken');
  const interrupted = async ({ signal }) => {
    await lock.break();
    await setTimeout(1e6, undefined, { signal });
  };
  await assert.rejects(lock.run(interrupted), (error) => error instanceof ClaimLostError && error.reason === 'revoked');
  const failing = async () => {
    await lock.break();
    throw new RangeError('mine');
  };
  await assert.rejects(lock.run(failing), RangeError);
  await assert.rejects(
    lock.run(() => lock.break()),
    ClaimLostError,
  );
});

test('many calls share one signal without piling up listeners', async (t) => {
  const c = connect(t);
  const { signal } = new AbortController();
  const calls = Array.from({ length: 30 }, () => c.kv.get('a', { signal }));
  assert.equal(getEventListeners(signal, 'abort').length, 1);
  await Promise.all(calls);
  // A listener would keep a signal from `AbortSignal.any` in memory forever.
  assert.equal(getEventListeners(signal, 'abort').length, 0);
});

test('closing the client releases a lock only after its block has ended', async (t) => {
  const c = connect(t);
  const holders = async () => (await admin.api.locksList({ prefix: 'closing' })).items.length;
  let closed;
  const block = async ({ signal }) => {
    closed = c.close({ timeout: '1m' });
    assert.equal(signal.reason.reason, 'closed');
    await setTimeout(300);
    assert.equal(await holders(), 1);
  };
  await assert.rejects(c.lock('closing').run(block, { ttl: '1h' }), ClaimLostError);
  await closed;
  assert.equal(await holders(), 0);
});

test('closing the client does not wait forever for a block', async (t) => {
  const c = connect(t);
  await assert.rejects(
    c.lock('unending').run(() => c.close({ timeout: 10 })),
    ClaimLostError,
  );
  await admin.lock('unending').break();
});

test('a traceparent function that throws outside its context does not prevent cleanup', async (t) => {
  let context = { traceparent: undefined };
  const c = connect(t, { traceparent: () => context.traceparent });
  await c.lock('traced').acquire({ ttl: '1h' });
  await c.queue('traced').send('x');
  await c.queue('traced').receive({ visibility: '1h' });
  context = undefined;
  await assert.rejects(c.kv.get('a'), TypeError);
  await c.close({ timeout: '1m' });
  await admin.lock('traced').run(() => undefined);
  assert.equal((await admin.queue('traced').show()).ready, 1);
});

test('a watch closes its connection when its loop is left, or when it is aborted between reads', async (t) => {
  const sockets = [];
  const c = connect(t, { url: await proxy(t, (request) => sockets.push(request.socket)) });
  for await (const update of c.kv.watch({ prefix: 'w/' })) if (update.type === 'synced') break;
  const controller = new AbortController();
  const watch = c.kv.watch({ prefix: 'w/', signal: controller.signal });
  await watch.next();
  controller.abort();
  await until(() => sockets.every((socket) => socket.destroyed));
  await assert.rejects(watch.next(), AbortError);
});

test('a shutdown requeues the message of an aborted handler only when it has ended', async (t) => {
  const queue = connect(t).queue('stubborn');
  await queue.configure({ max_deliveries: 1 });
  await queue.send('x');
  const controller = new AbortController();
  let job, finish;
  const handler = (delivery) => {
    job = delivery;
    controller.abort();
    return new Promise((resolve) => (finish = resolve));
  };
  await queue.work(handler, { signal: controller.signal, gracePeriod: 10, onError: assert.ifError });
  assert.equal(job.signal.reason.reason, 'closed');
  assert.equal((await queue.show()).in_flight, 1);
  finish();
  await until(async () => (await queue.show()).ready === 1);
});
