// The lookups of a host name.

import assert from 'node:assert/strict';
import dns from 'node:dns';
import { test } from 'node:test';
import { setTimeout } from 'node:timers';
import { AddressBook } from '../dist/platform/node-addresses.js';

test('concurrent connections share a lookup, and later ones resolve the name again', async (t) => {
  const records = ['127.0.0.4', '127.0.0.5'].map((address) => ({ address, family: 4 }));
  const lookup = t.mock.method(dns, 'lookup', (host, options, callback) => setTimeout(callback, 0, null, records));
  const book = new AddressBook();
  const resolve = (position) =>
    new Promise((done) => book.lookupFrom({ position })('nodes.invalid', {}, (error, address) => done(address)));

  assert.deepEqual(await Promise.all([0, 1, 2].map(resolve)), ['127.0.0.4', '127.0.0.5', '127.0.0.4']);
  assert.equal(lookup.mock.callCount(), 1);

  await resolve(0);
  assert.equal(lookup.mock.callCount(), 2);
});
