// Key versions: policies, comments, diff, rollback and purge.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { InvalidError } from 'coracle-client';
import { collect, connect } from './setup.js';

test('a bad push is rolled back', async (t) => {
  const coracle = connect(t);
  const { kv } = coracle;
  const versions = kv.versions({ prefix: 'c/' });
  const policy = await kv.setVersionPolicy('c/', { keep: 9, keepDeleted: '1h' });
  assert.deepEqual([policy.keep, policy.keep_deleted], [9, '1h']);
  assert.deepEqual(await kv.versionPolicies(), [policy]);
  const { revision: good } = await kv.put('c/db', 'primary', { comment: 'put' });
  await coracle.txn().put('c/db', 'replica').commit({ comment: 'txn' });
  await kv.append('c/new/', 'on', { comment: 'append' });

  const diff = await versions.diff(good);
  const changes = diff.items.map(({ before, after }) => `${before?.value.text()} ${after.value.text()}`);
  assert.deepEqual(changes, ['primary replica', 'undefined on']);
  assert.equal((await versions.diff(good, { to: good + 1 })).items.length, 1);
  await assert.rejects(versions.rollback(good, { ifUnchangedSince: good }), { code: 'revision_mismatch' });
  const done = await versions.rollback(good, { ifUnchangedSince: diff.to, comment: 'undo' });
  assert.deepEqual([done.written, done.deleted, (await kv.get('c/db')).value.text()], [1, 1, 'primary']);

  await kv.delete('c/db', { comment: 'delete' });
  await kv.put('c/db', 'again');
  await kv.deleteRange({ prefix: 'c/', comment: 'range' });
  const comments = async (options) => (await collect(versions.list(options))).map((it) => it.comment).join();
  assert.equal(await comments({ pageSize: 3 }), 'range,,delete,undo,undo,append,txn,put');
  assert.equal(await comments({ revision: good + 1, pageSize: 1 }), 'txn,put');
  assert.equal((await kv.versions({ key: 'c/db' }).purge()).deleted, 5);
  assert.equal((await kv.deleteVersionPolicy('c/')).deleted, 1);
  assert.throws(() => kv.versions({}), InvalidError);
  await assert.rejects(kv.deleteVersionPolicy(undefined), InvalidError);
});

test('a diff has all pages', async (t) => {
  const coracle = connect(t);
  const { complete_since: start } = await coracle.kv.setVersionPolicy('pages/');
  for (let batch = 0; batch < 11; batch++) {
    const txn = coracle.txn();
    for (let number = 0; number < 100; number++) txn.put(`pages/${batch}/${number}`, 'v');
    await txn.commit();
  }
  const { items } = await coracle.kv.versions({ prefix: 'pages/' }).diff(start);
  assert.equal(new Set(items.map((it) => it.key)).size, 1100);
});
