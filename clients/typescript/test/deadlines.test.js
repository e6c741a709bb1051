// Keys with deadlines, and messages that are replaced or resent.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { InvalidError } from 'coracle-client';
import { connect } from './setup.js';

test('a deadline can be set, kept, changed and removed', async (t) => {
  const c = connect(t);
  const { kv } = c;
  const date = new Date('2100-01-01T00:00:00Z');
  const deadline = async (key) => Date.parse((await kv.get(key)).expires_at);
  const { expires_at } = await kv.put('a', '1', { expiresIn: '7d' });
  await kv.put('a', '2', { keepExpiry: true });
  assert.equal(await deadline('a'), Date.parse(expires_at));
  await kv.expire('a', date);
  await c
    .txn()
    .put('a', '3', { keepExpiry: true })
    .put('b', '', { expiresAt: date })
    .put('c', '', { expiresIn: 60_000 })
    .commit();
  const { key } = await kv.append('log/', '', { expiresAt: date.toISOString() });
  assert.deepEqual(await Promise.all(['a', 'b', key].map(deadline)), Array(3).fill(date.getTime()));
  assert.ok((await deadline('c')) < Date.parse(expires_at));
  await assert.rejects(kv.persist('a', { ifMatch: 1 }), { code: 'revision_mismatch' });
  await kv.persist('a');
  assert.deepEqual([await deadline('a'), (await kv.get('a')).value.text()], [NaN, '3']);
  await assert.rejects(kv.expire('missing', '1h'), { code: 'key_not_found' });
  for (const when of [undefined, null, new Date(NaN), 'soon', Infinity])
    await assert.rejects(kv.expire('a', when), InvalidError);
});

test('a watch reports a deadline and its expiry', async (t) => {
  const { kv } = connect(t);
  const { revision: after } = await kv.put('short', 'x');
  const { expires_at } = await kv.expire('short', '1s');
  const events = [];
  for await (const update of kv.watch({ key: 'short', after })) if (events.push(...(update.events ?? [])) === 2) break;
  assert.deepEqual([events[0].expires_at, events[1].op, events[1].cause], [expires_at, 'delete', 'expired']);
});

test('a waiting message can be replaced and canceled', async (t) => {
  const queue = connect(t).queue('reminders');
  const message = { dedupId: 'ann', delay: '1h' };
  await queue.send('first', message);
  await queue.send('second', { ...message, replace: true });
  await queue.send('third', { ...message, replace: true, headers: { A: 'b' } });
  await queue.sendAll([{ ...message, value: 'last' }], { replace: true });
  for await (const { value } of queue.messages()) assert.equal(value.text(), 'last');
  assert.deepEqual([(await queue.cancel('ann')).deleted, (await queue.cancel('ann')).deleted], [1, 0]);
});

test('an item that is resent after the release does not enter the next generation', async (t) => {
  const queue = connect(t).queue('parts');
  await queue.configure({ kind: 'barrier', barrier: { size: 1, delivery: 'batch' } });
  const { generation } = (await queue.show()).filling;
  const item = { id: 'a', generation };
  await queue.send('x', item);
  for (const headers of [undefined, { A: 'b' }]) assert.ok((await queue.send('x', { ...item, headers })).duplicate);
  await assert.rejects(queue.sendAll([{ id: 'b', value: 'x' }], { generation }), { code: 'generation_mismatch' });
});

test('a deadline applies if there is none to keep', async (t) => {
  const c = connect(t);
  const date = new Date('2100-01-01T00:00:00Z');
  await c.kv.put('fallback', '1', { keepExpiry: true, expiresAt: date });
  await c.txn().put('fallback', '2', { keepExpiry: true, expiresIn: '1h' }).commit();
  assert.equal(Date.parse((await c.kv.get('fallback')).expires_at), date.getTime());
});
