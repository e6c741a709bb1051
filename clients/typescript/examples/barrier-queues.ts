// Collects ten parts, and adds them up once the last has arrived.

import assert from 'node:assert/strict';
import { Coracle } from 'coracle-client';

await using coracle = new Coracle();
let sum = 0;

// docs:begin
const squares = coracle.queue('squares');
const { filling } = await squares.configure({
  kind: 'barrier',
  barrier: { size: 10, delivery: 'batch' },
});
const generation = filling?.generation;

// Map: this usually runs on ten machines. With its ID and generation, a part is safe to resend.
for (let n = 1; n <= 10; n++) await squares.send(String(n * n), { id: `part-${n}`, generation });

// Reduce: nothing is delivered until the tenth part has arrived.
for (const job of await squares.receive({ wait: '1m' })) {
  for (const part of await squares.batchItems(job)) sum += Number(part.value?.text());
  await job.ack();
}
// docs:end

assert.equal(sum, 385);
