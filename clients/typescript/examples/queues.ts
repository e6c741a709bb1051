// Sends three messages, and processes them with a worker.

import assert from 'node:assert/strict';
import { Coracle, Value } from 'coracle-client';

await using coracle = new Coracle();
const shutdown = new AbortController();
const delivered: unknown[] = [];

async function deliver(letter: unknown, signal: AbortSignal): Promise<void> {
  await coracle.counter('letters').add(1, { signal });
  if (delivered.push(letter) === 3) shutdown.abort();
}

// docs:begin
const mail = coracle.queue('mail');
for (const to of ['ann', 'bob', 'cy']) await mail.send(Value.json({ to }));

// Returning acknowledges the message, and throwing requeues it. It is renewed meanwhile.
await mail.work((job) => deliver(job.json(), job.signal), {
  concurrency: 8,
  signal: shutdown.signal,
});
// docs:end

assert.deepEqual(new Set(delivered), new Set([{ to: 'ann' }, { to: 'bob' }, { to: 'cy' }]));
assert.deepEqual(await mail.receive(), []);
