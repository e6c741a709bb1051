// Tests the examples in the README of etcd3.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { after, test } from 'node:test';

import { Etcd3, EtcdLeaseInvalidError, EtcdLockFailedError } from 'etcd3';

import { hosts, record, soon } from './cluster.mjs';

const client = new Etcd3({ hosts });
after(() => client.close());

test('keys in a namespace', async () => {
  const kv = client.namespace('kv/');
  const { header } = await kv.put('b').value('0');
  await kv.put('a').value('3');
  await kv.put('c').value('{"n":2}');
  assert.equal(String((await kv.put('b').value('1').getPrevious()).value), '0');
  assert.equal(await kv.get('b').number(), 1);
  assert.equal(await kv.get('b').revision(header.revision).string(), '0');
  assert.deepEqual(await client.get('kv/c').json(), { n: 2 });
  assert.equal(await kv.get('none'), null);
  assert.deepEqual(await kv.getAll().sort('Mod', 'Descend').limit(2).keys(), ['b', 'c']);
  assert.equal(await kv.getAll().count(), 3);
  await kv.put('a').touch();
  const [touched] = (await kv.get('a').exec()).kvs;
  assert.deepEqual([String(touched.value), touched.version], ['3', '2']);
  assert.equal((await kv.delete().all()).deleted, '3');
});

test('a transaction', async () => {
  const create = (value) =>
    client.if('txn', 'Create', '==', 0).then(client.put('txn').value(value)).else(client.get('txn')).commit();
  assert.equal((await create('first')).succeeded, true);
  const second = await create('second');
  assert.equal(second.succeeded, false);
  assert.equal(String(second.responses[0].response_range.kvs[0].value), 'first');
});

test('transfers by software transactions lose nothing', async () => {
  await client.put('stm/from').value(100);
  await client.put('stm/to').value(0);
  // The default never commits when the keys that it reads are of different revisions, whatever the server.
  const repeatableReads = 2;
  const transfer = () =>
    client.stm({ retries: 100, isolation: repeatableReads }).transact(async (tx) => {
      const from = await tx.get('stm/from').number();
      const to = await tx.get('stm/to').number();
      await Promise.all([tx.put('stm/from').value(from - 5), tx.put('stm/to').value(to + 5)]);
    });
  await Promise.all(Array.from({ length: 8 }, transfer));
  assert.deepEqual(await client.getAll().prefix('stm/').strings(), { 'stm/from': '60', 'stm/to': '40' });
});

test('watches that share a stream', async () => {
  const all = await client.watch().prefix('watch/').withPreviousKV().create();
  const deletes = await client.watch().prefix('watch/').withPreviousKV().only('delete').create();
  const [seen, seenDeletes] = [record(all), record(deletes)];
  await client.put('watch/a').value('1');
  await client.delete().key('watch/a');
  await soon('both have the delete', () => seen.length === 2 && seenDeletes.length === 1);
  await deletes.cancel();
  await client.put('watch/b').value('2');
  await soon('the other goes on', () => seen.length === 3);
  assert.deepEqual(seen, ['watch/a=1', 'watch/a was 1', 'watch/b=2']);
  assert.deepEqual(seenDeletes, ['watch/a was 1']);
  await all.cancel();
});

test('a lease that another revokes is lost', async () => {
  const lease = client.lease(600, { autoKeepAlive: false });
  await lease.put('leased').value('1');
  assert.equal((await lease.keepaliveOnce()).TTL, '600');
  const lost = once(lease, 'lost');
  await client.leaseClient.leaseRevoke({ ID: await lease.grant() });
  await assert.rejects(lease.keepaliveOnce(), EtcdLeaseInvalidError);
  await lost;
  assert.equal(await client.get('leased').exists(), false);
});

test('a lock', async () => {
  await client.lock('job').do(() => assert.rejects(client.lock('job').acquire(), EtcdLockFailedError));
  assert.equal(await client.lock('job').do(() => 'free again'), 'free again');
});

test('an election', async () => {
  const election = client.election('chief');
  const first = await election.campaign('first').wait();
  const second = client.election('chief').campaign('second');
  const elected = second.wait();
  const observer = await election.observe();
  assert.equal(observer.leader(), 'first');
  await first.proclaim('still first');
  await soon('the new value is seen', () => observer.leader() === 'still first');
  await first.resign();
  await elected;
  await soon('the successor is seen', () => observer.leader() === 'second');
  await observer.cancel();
  await second.resign();
});

test('members', async () => {
  const { members } = await client.cluster.memberList({});
  assert.deepEqual(members.flatMap((member) => member.clientURLs).sort(), hosts.toSorted());
  const { leader } = await client.maintenance.status();
  assert.ok(members.some((member) => member.ID === leader));
});
