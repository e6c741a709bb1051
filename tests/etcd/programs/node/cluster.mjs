// The cluster that ../foreign.py has started.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { env, stdin, stdout } from 'node:process';
import { setTimeout } from 'node:timers/promises';

export const hosts = env.ENDPOINTS.split(',');

/** Kills the leader, and resolves when a new one is elected. */
export async function killLeader() {
  stdout.write('kill the leader\n');
  await once(stdin, 'data');
  stdin.destroy();
}

/**
 * @param {string} what
 * @param {() => boolean | Promise<boolean>} holds
 */
export async function soon(what, holds) {
  const deadline = Date.now() + 240_000;
  while (!(await holds())) {
    assert.ok(Date.now() < deadline, `not within 240 s: ${what}`);
    await setTimeout(50);
  }
}

/**
 * A list that grows by a line for each event.
 * @param {import('etcd3').Watcher} watcher
 * @returns {string[]}
 */
export function record(watcher) {
  const seen = [];
  watcher.on('put', (kv) => seen.push(`${kv.key}=${kv.value}`));
  watcher.on('delete', (kv, before) => seen.push(`${kv.key} was ${before.value}`));
  return seen;
}
