// Runs with authentication enabled by ../test_passwords.py.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';

import { Etcd3, EtcdPermissionDeniedError } from 'etcd3';

import { hosts, record, soon } from './cluster.mjs';

const client = new Etcd3({ hosts, auth: { username: 'team', password: 'secret' } });
after(() => client.close());

test('a user has its keys, and no others', async () => {
  const watcher = await client.watch().key('/team/node').create();
  const seen = record(watcher);
  await client.lock('/team/lock').do(() => client.put('/team/node').value('1').exec());
  await soon('the put is seen', () => seen.includes('/team/node=1'));
  await watcher.cancel();
  await assert.rejects(client.get('/other').string(), EtcdPermissionDeniedError);
});
