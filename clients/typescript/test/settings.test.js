// A change of settings keeps those that it omits.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect, proxy } from './setup.js';

const CASES = [
  ['lock', (c) => c.lock('a'), 'min_hold', '1s', { max_hold: '1h' }],
  ['queue', (c) => c.queue('a'), 'max_bytes', 1000, { visibility: '1h' }],
  ['service', (c) => c.service('a'), 'eject_errors', 7, { protect: 0.5 }],
  ['topic', (c) => c.topic('a'), 'max_age', '1h', { overflow: 'reject', keep_handled: true }],
  ['subscription', (c) => c.topic('a').subscription('s'), 'filter', 'x', { visibility: '1h' }],
];

for (const [kind, handleOf, name, value, others] of CASES) {
  test(`a setting of a ${kind} stays until it is reset`, async (t) => {
    const handle = handleOf(connect(t));
    const configure = async (settings, options) => {
      const state = await handle.configure(settings, options);
      return (state.config ?? state)[name];
    };

    const unset = await configure(others);
    for (const reset of [[name], 'all']) {
      const changed = await configure({ [name]: value });
      assert.notEqual(changed, unset);
      assert.equal(await configure(others), changed);
      assert.equal(await configure(others, { reset }), unset);
    }
  });
}

test('every change asks to merge', async (t) => {
  const targets = new Set();
  const url = await proxy(t, ({ method, url }) => void (method === 'PUT' && targets.add(url)));
  const c = connect(t, { url });
  for (const [, handleOf, , , others] of CASES) await handleOf(c).configure(others);
  await c.kv.setVersionPolicy('c/');
  assert.equal([...targets].filter((it) => it.includes('merge=true')).length, 6);
});
