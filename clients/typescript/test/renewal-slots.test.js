// The order in which waiting renewals are sent.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { now } from '../dist/clock.js';
import { sendHedged } from '../dist/transport/hedge.js';
import { RenewalSlots } from '../dist/transport/renewal-slots.js';

test('a freed slot goes to the earliest deadline that still waits', () => {
  const slots = new RenewalSlots(1);
  const deadlines = { first: 90, long: 60, alsoLong: 60, canceled: 1, short: 15 };
  const started = [];
  const leave = {};
  for (const [name, deadline] of Object.entries(deadlines)) {
    leave[name] = slots.take({ deadline, patience: Infinity }, () => started.push(name));
  }
  leave.canceled();
  assert.deepEqual(started, ['first']);
  leave.first();
  assert.deepEqual(started, ['first', 'short']);
  leave.short();
  leave.long();
  assert.deepEqual(started, ['first', 'short', 'long', 'alsoLong']);
});

for (const isRetry of [false, true]) {
  test(`a ${isRetry ? 'retry' : 'renewal'} close to expiry does not wait long for a usual slot`, async (t) => {
    const attempt = t.mock.fn(async () => ({ ok: true }));
    const transport = { endpoints: {}, usualRenewals: new RenewalSlots(0), peakRenewals: [], attempt };
    sendHedged(transport, {}, { ttl: 3_600_000, deadline: now() + 120, isRetry });
    // Timers fire in order, however busy the machine is.
    await sleep(120);
    assert.equal(attempt.mock.callCount(), 1);
  });
}

test('a renewal waits for a peak slot until it is late, and a retry until it has one', async () => {
  const sent = [];
  const attempt = async ({ name }) => sent.push(name) && { ok: true };
  const ttl = 3_600_000;
  const peakRenewals = { [Math.clz32(ttl / 1000)]: new RenewalSlots(0) };
  const transport = { endpoints: {}, usualRenewals: new RenewalSlots(8), peakRenewals, attempt };
  sendHedged(transport, { name: 'shorter' }, { ttl: ttl / 2, deadline: now() + 120, isRetry: true });
  sendHedged(transport, { name: 'early' }, { ttl, deadline: now() + ttl, isRetry: false });
  sendHedged(transport, { name: 'late' }, { ttl, deadline: now() + 120, isRetry: false });
  sendHedged(transport, { name: 'retry' }, { ttl, deadline: now() + 120, isRetry: true });

  await sleep(120);
  assert.deepEqual(sent, ['shorter', 'late']);
});
