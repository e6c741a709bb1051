// The order in which waiting renewals are sent.

import assert from 'node:assert/strict';
import { test } from 'node:test';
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
