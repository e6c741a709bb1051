// Reads one published message through a durable subscription and through a stream.

import assert from 'node:assert/strict';
import { Coracle } from 'coracle-client';

await using coracle = new Coracle();
const seen: string[] = [];
const shutdown = new AbortController();

function invoice(order: string): void {
  seen.push(order);
  shutdown.abort();
}

// docs:begin
// A durable subscription stores its position, and redelivers what is not acknowledged.
const invoices = coracle.topic('orders.paid').subscription('invoices');
await invoices.configure({ from: 'new' });
await coracle.topic('orders.paid').publish('4711');
await invoices.work((order) => invoice(order.text()), { signal: shutdown.signal });

// A stream stores nothing on the server. It resumes after a disconnect, and reports gaps.
for await (const update of coracle.topic('orders.*').subscribe({ from: 'last' })) {
  if (update.type === 'messages') seen.push(...update.messages.map(({ value }) => value.text()));
  if (update.type === 'synced') break;
}
// docs:end

assert.deepEqual(seen, ['4711', '4711']);
