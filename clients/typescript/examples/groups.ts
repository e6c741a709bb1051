// Joins a group, and follows this member's share of 16 slots while a second member joins.

import assert from 'node:assert/strict';
import { Coracle } from 'coracle-client';

await using coracle = new Coracle();
const shares: number[] = [];

async function workOn(slots: readonly number[]): Promise<void> {
  if (shares.push(slots.length) === 1) await coracle.group('workers').join('w2');
  else await member.leave();
}

// docs:begin
// The member is renewed in the background, and rejoins if its session is lost.
await using member = await coracle.group('workers').join('w1', { value: '10.0.0.7' });

// While this member is cut off from the cluster, it has no slots and the others take them.
for await (const { slots, view } of member.assignments(16)) {
  console.log(`view ${view}: my slots are ${slots.join(' ')}`);
  await workOn(slots);
}
// docs:end

const [alone, shared = 16] = shares;
assert.equal(alone, 16);
assert.ok(shared < 16);
