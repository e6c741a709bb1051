// A client that knows all three nodes, with a watch, a lease that it keeps alive, and a lock.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Etcd3, EtcdLockFailedError } from 'etcd3';

import { hosts, killLeader, record, soon } from './cluster.mjs';

test('all goes on when the leader is killed', async (t) => {
  const client = new Etcd3({ hosts });
  t.after(() => client.close());
  // The first call goes to the first host, so this stream will break.
  const watcher = await client.watch().prefix('failover/').withPreviousKV().create();
  const seen = record(watcher);
  const kept = client.lease(30);
  t.after(() => kept.release());
  await kept.put('failover/kept').value('1');
  const lock = await client.lock('failover').ttl(600).acquire();

  await killLeader();

  // Once a newer lease with the same ttl has expired, only renewals keep the first alive.
  await client.lease(30, { autoKeepAlive: false }).put('failover/left').value('2');
  await soon('the lease that is left alone ends', () => seen.length >= 3);
  assert.equal(await client.get('failover/kept'), '1');
  await assert.rejects(client.lock('failover').acquire(), EtcdLockFailedError);
  await lock.release();
  await kept.revoke();
  await soon('the revocation is seen', () => seen.length >= 4);
  assert.deepEqual(seen, ['failover/kept=1', 'failover/left=2', 'failover/left was 2', 'failover/kept was 1']);
  await watcher.cancel();
});
