// Two workers run three steps in lockstep, and a latch reports when both are done.

import assert from 'node:assert/strict';
import { Coracle } from 'coracle-client';

await using coracle = new Coracle();
await coracle.barrier('step').create({ kind: 'cyclic', parties: 2 });
await coracle.latch('done').create({ members: ['w1', 'w2'] });
const steps: number[] = [];

async function worker(me: string): Promise<void> {
  // docs:begin
  for (const step of [1, 2, 3]) {
    steps.push(step); // Your work goes here.
    // If one worker dies or gives up, the others fail here with barrier_broken.
    await coracle.barrier('step').enter(me, { wait: '1m' });
  }
  await coracle.latch('done').countDown(me);
  // docs:end
}

await Promise.all([worker('w1'), worker('w2'), coracle.latch('done').waitOpen({ wait: '1m' })]);
assert.deepEqual(steps, [1, 1, 2, 2, 3, 3]);
await coracle.latch('done').delete();
