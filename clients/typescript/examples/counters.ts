// Reserves a block of IDs, and sells seats without exceeding a limit.

import assert from 'node:assert/strict';
import { Coracle, isProblem } from 'coracle-client';

await using coracle = new Coracle();
await coracle.counter('seats-sold').set(39);

// docs:begin
// Reserve a hundred IDs with one call.
const { first, last } = await coracle.counter('order-ids').reserve(100);

// At most 40 seats are sold, even with many concurrent sellers.
try {
  const sold = await coracle.counter('seats-sold').add(2, { max: 40 });
  console.log(`seats ${sold.previous + 1} to ${sold.value}`);
} catch (error) {
  if (!isProblem(error, 'out_of_range')) throw error;
  console.log('sold out');
}
// docs:end

assert.equal(last - first, 99);
assert.equal(await coracle.counter('seats-sold').get(), 39);
