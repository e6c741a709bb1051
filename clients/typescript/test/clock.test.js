import assert from 'node:assert/strict';
import { syncBuiltinESMExports } from 'node:module';
import os from 'node:os';
import { test } from 'node:test';
import { connect } from './setup.js';

const HOUR = 3_600_000;
const { now } = Date;
const { uptime } = os;
let wallOffset = 0;
let slept = 0;
Date.now = () => now() + wallOffset + slept;
os.uptime = () => uptime() + slept / 1000;
syncBuiltinESMExports();

test('setting the wall clock back does not extend a claim', async (t) => {
  const held = await connect(t).lock('back').acquire({ ttl: '5m' });
  wallOffset -= HOUR;
  assert.ok(held.validFor > 0 && held.validFor <= 300_000);
});

test('setting the wall clock forward loses a claim only where it looks like a suspend', async (t) => {
  const held = await connect(t).lock('forward').acquire({ ttl: '5m' });
  wallOffset += HOUR;
  assert.equal(held.validFor > 0, process.platform === 'linux');
});

test('a suspend ends a claim at the first check', async (t) => {
  const held = await connect(t).lock('checked').acquire({ ttl: '5m' });
  slept += HOUR;
  assert.throws(held.check, { name: 'ClaimLostError', reason: 'timeout' });
});

test('a suspend aborts the signal, although no timer was due', async (t) => {
  const held = await connect(t).lock('signalled').acquire({ ttl: '30m' });
  const lost = held.lost({ signal: AbortSignal.timeout(60_000) });
  slept += HOUR;
  assert.equal((await lost).reason, 'timeout');
});
