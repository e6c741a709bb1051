// A double barrier reports that all have finished only if they have.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AbortError } from 'coracle-client';
import { connect, proxy, until, warnings } from './setup.js';

const wait = '1m';
const BROKEN = { code: 'barrier_broken' };

async function double(client, name, parties = 2) {
  await client.barrier(name).create({ kind: 'double', parties });
  return client.barrier(name);
}

test('a leave fails if another party was removed', async (t) => {
  warnings(t);
  const c = connect(t);
  const barrier = c.barrier('strict');
  await barrier.create({ kind: 'double', parties: 2 });
  const session = await c.session('1h');
  const [arrival] = await Promise.all([
    barrier.enter('a', { wait: '1m' }),
    barrier.enter('b', { wait: '1m', session }),
  ]);
  const failed = assert.rejects(arrival.leave({ wait: '1m' }), { code: 'barrier_broken' });
  await until(async () => (await barrier.show()).inside === 1);
  await session.close();
  await failed;
});

test('a party that is disposed of has finished only if it has left', async (t) => {
  const c = connect(t);
  const barrier = await double(c, 'disposed');
  for (const session of [undefined, await c.session('1h')]) {
    const enter = () => Promise.all([barrier.enter('a', { wait }), barrier.enter('b', { wait, session })]);
    let [party, other] = await enter();
    await other[Symbol.asyncDispose]();
    await assert.rejects(party.leave({ wait, strict: true }), BROKEN);

    [party, other] = await enter();
    await other[Symbol.asyncDispose]();
    assert.equal(await party.leave({ wait, strict: false }), 0);

    [party, other] = await enter();
    await other.leave();
    await other[Symbol.asyncDispose]();
    assert.equal(await party.leave({ wait, strict: true }), 0);
  }
});

test('a party that gives up as it is admitted has not finished', async (t) => {
  const barrier = await double(connect(t), 'late');
  let other;
  const url = await proxy(
    t,
    (request) => request.url.includes('/leave') && (other ??= barrier.enter('other', { wait })),
  );
  const c = connect(t, { url });
  const quitting = new AbortController();
  const hasty = assert.rejects(c.barrier('late').enter('hasty', { wait, signal: quitting.signal }), AbortError);
  await until(async () => (await barrier.show()).waiting === 1);
  quitting.abort();
  await hasty;
  await until(() => other);
  await assert.rejects((await other).leave({ wait }), BROKEN);
  await c.close();
});

test('a repeated leave waits again', async (t) => {
  const barrier = await double(connect(t), 'repeated');
  const [early, late] = await Promise.all(['a', 'b'].map((id) => barrier.enter(id, { wait })));
  assert.deepEqual([await early.leave(), await early.leave(), await early.leave({ wait: 50 })], [1, 1, 1]);
  await Promise.all([assert.rejects(early.leave({ wait, strict: true }), BROKEN), late[Symbol.asyncDispose]()]);
  assert.equal(await early.leave({ strict: false }), 0);
});

test('the release after a failed leave ignores other parties', async (t) => {
  const logged = warnings(t);
  const barrier = await double(connect(t), 'withdrawn');
  const leaves = [];
  const url = await proxy(t, (request) => void (request.url.includes('/leave') && leaves.push(request.url)));
  const c = connect(t, { url });
  const [party, other] = await Promise.all([c.barrier('withdrawn').enter('a', { wait }), barrier.enter('b', { wait })]);
  await other[Symbol.asyncDispose]();
  await assert.rejects(party.leave({ signal: AbortSignal.abort() }), AbortError);
  await until(() => leaves.length > 0);
  assert.match(leaves.at(-1), /strict=false/);
  await c.close();
  assert.deepEqual(logged, []);
});
