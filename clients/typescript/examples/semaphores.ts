// Runs six jobs, at most two at a time across all machines.

import assert from 'node:assert/strict';
import { setTimeout } from 'node:timers/promises';
import { Coracle } from 'coracle-client';

await using coracle = new Coracle();
let running = 0;
let finished = 0;

async function train(signal: AbortSignal): Promise<void> {
  assert.ok(++running <= 2);
  await setTimeout(20, undefined, { signal });
  running--;
  finished++;
}

async function job(): Promise<void> {
  // docs:begin
  // The first client creates the semaphore. All clients must pass the same limit.
  // If the permit is lost, the signal aborts and run() rejects.
  await coracle.semaphore('gpu').run(({ signal }) => train(signal), { limit: 2, wait: '1m' });
  // docs:end
}

await Promise.all(Array.from({ length: 6 }, job));
assert.equal(finished, 6);
