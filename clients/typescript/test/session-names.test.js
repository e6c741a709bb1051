// The default names of sessions.

import assert from 'node:assert/strict';
import { hostname } from 'node:os';
import process from 'node:process';
import { test } from 'node:test';
import { connect } from './setup.js';

test('a session is named after program and host', async (t) => {
  const coracle = connect(t);
  await coracle.session();
  await coracle.session('1m', { name: 'own' });
  await coracle.lock('secret').acquire();

  const program = `session-names.test.js@${hostname()}/${process.pid}`;
  const { items } = await coracle.api.sessionsList();
  assert.ok(items.some((it) => it.name === program));
  assert.ok(items.some((it) => it.name === 'own'));
  assert.equal((await coracle.lock('secret').show()).holders[0].owner, program);
});
