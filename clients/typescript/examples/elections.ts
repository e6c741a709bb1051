// Runs a job as the leader, and campaigns again if leadership is lost.

import assert from 'node:assert/strict';
import { ClaimLostError, Coracle, SessionLostError } from 'coracle-client';
import type { Leadership } from 'coracle-client';

await using coracle = new Coracle();
let done = false as boolean;

async function lead({ fence, signal }: Leadership): Promise<void> {
  const leader = await coracle.election('cron').leader({ signal });
  assert.equal(leader?.value?.text(), '10.0.0.7:80');
  await coracle.kv.put('cron/last-run', new Date().toISOString(), { fence, signal });
  done = true;
}

// docs:begin
while (!done) {
  try {
    // If leadership is lost, the signal that lead() receives aborts.
    await coracle.election('cron').run(lead, { value: '10.0.0.7:80', wait: Infinity });
  } catch (error) {
    if (!(error instanceof ClaimLostError || error instanceof SessionLostError)) throw error;
    console.warn(`campaigning again: ${error.message}`);
  }
}
// docs:end

assert.equal(await coracle.election('cron').leader(), undefined);
