// Receiving with a session.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { ClaimLostError, SessionLostError } from 'coracle-client';
import { connect, server, until, warnings } from './setup.js';

const wait = '1m';

/** Each returns a source for one consumer at a time, and a function that adds a message. */
const sources = {
  async queue(client, name) {
    const queue = client.queue(name);
    await queue.configure({ single_active: true });
    return [queue, (text) => queue.send(text)];
  },
  async subscription(client, name) {
    const topic = client.topic(name);
    await topic.configure({});
    const subscription = topic.subscription('only');
    await subscription.configure({ mode: 'exclusive' });
    return [subscription, (text) => topic.publish(text)];
  },
};

for (const [kind, create] of Object.entries(sources)) {
  test(`${kind}: a standby worker takes over when the active session is closed`, async (t) => {
    const client = connect(t);
    const [source, add] = await create(client, 'standby');
    const [active, standby] = [await client.session('1m'), await client.session('1m')];
    await add('a');
    const [job] = await source.receive({ session: active, wait });
    await add('b');
    assert.deepEqual(await source.receive({ session: standby, wait: '50ms' }), []);
    const seen = [];
    const worker = source.work((next) => seen.push(next.text()), { session: standby });
    const stopped = assert.rejects(worker, SessionLostError);
    await active.close();
    assert.throws(() => job.check(), ClaimLostError);
    await assert.rejects(source.receive({ session: active }), SessionLostError);
    await until(() => seen.length === 2);
    assert.deepEqual(seen.sort(), ['a', 'b']);
    await standby.close();
    await stopped;
  });

  test(`${kind}: a lost session aborts its handlers and ends the worker`, async (t) => {
    warnings(t);
    const client = connect(t);
    const [source, add] = await create(client, 'lost');
    const session = await client.session('1m');
    await add('a');
    let reason;
    const handler = async ({ signal }) => {
      const aborted = once(signal, 'abort');
      await fetch(`${server.url}/v1/sessions/${session.id}`, { method: 'DELETE' });
      await aborted;
      reason = signal.reason;
    };
    const options = { session, concurrency: 2, visibility: '1h', onError: () => undefined };
    await assert.rejects(source.work(handler, options), SessionLostError);
    assert.equal(reason.reason, 'expired');
  });
}

test('closing a session waits for its handlers', async (t) => {
  const client = connect(t);
  const [queue, add] = await sources.queue(client, 'closing');
  const session = await client.session('1m');
  await add('a');
  let closed;
  const handler = async () => {
    closed = session.close();
    await queue.show();
  };
  await assert.rejects(queue.work(handler, { session }), SessionLostError);
  await closed;
  const { ready, in_flight, delayed } = await queue.show();
  assert.deepEqual([ready, in_flight, delayed], [0, 0, 0]);
});
