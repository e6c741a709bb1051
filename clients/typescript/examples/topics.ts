// Forwards a topic into a queue for a worker, and reads it as a live stream.

import assert from 'node:assert/strict';
import { Coracle } from 'coracle-client';

await using coracle = new Coracle();
const seen: string[] = [];
const shutdown = new AbortController();

function invoice(topic: string | undefined, order: string): void {
  seen.push(`${topic} ${order}`);
  shutdown.abort();
}

// docs:begin
// The queue gets every order, also while no worker runs. `declare` keeps all other settings.
await coracle.topic('orders.*').subscription('invoices').declare({ forward_to: 'invoices' });
await coracle.topic('orders.paid').publish('4711', { key: 'ann' });
await coracle
  .queue('invoices')
  .work((job) => invoice(job.message.topic, job.text()), { signal: shutdown.signal });

// A stream stores nothing on the server. It resumes after a disconnect, and reports gaps.
for await (const update of coracle.topic('orders.*').subscribe({ from: 'last' })) {
  if (update.type === 'messages') seen.push(...update.messages.map(({ value }) => value.text()));
  if (update.type === 'synced') break;
}
// docs:end

assert.deepEqual(seen, ['orders.paid 4711', '4711']);
