// Schedules a nightly report, triggers it, and works on the run.

import assert from 'node:assert/strict';
import { Coracle } from 'coracle-client';

await using coracle = new Coracle();
const shutdown = new AbortController();

async function writeReport(runId: string | undefined): Promise<void> {
  await coracle.kv.put('last-report', runId ?? '');
  shutdown.abort();
}

// docs:begin
const nightly = coracle.schedule('nightly');
await nightly.configure({ cron: '12 3 * * *', zone: 'Europe/Berlin' }); // Every instance can do this.
await nightly.trigger(); // Also run it now.

// One worker gets each run. A retry has the same ID.
const runs = await nightly.queue();
await runs.work((job) => writeReport(job.headers['schedule-run']), { signal: shutdown.signal });
// docs:end

const written = (await coracle.kv.get('last-report'))?.value.text();
assert.equal((await nightly.show()).runs.find((run) => run.id === written)?.state, 'succeeded');
