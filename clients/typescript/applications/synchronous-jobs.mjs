// Eight jobs block the event loop. Each is much shorter than the visibility timeout, but their sum is longer.

import assert from 'node:assert/strict';
import { execSync } from 'node:child_process';
import { startServer } from 'coracle-client/testing';

const server = await startServer();
const coracle = server.client();
const queue = coracle.queue('reports');
await queue.configure({ visibility: '8s', max_deliveries: 1 });
await queue.sendAll(Array.from({ length: 8 }, () => ({ value: 'x' })));
const held = await coracle.lock('other-work').acquire({ ttl: '8s' });

let runs = 0;
const shutdown = new AbortController();
const handler = () => {
  execSync('sleep 1.5');
  if (++runs === 8) shutdown.abort();
};
await queue.work(handler, { concurrency: 8, signal: AbortSignal.any([shutdown.signal, AbortSignal.timeout(60_000)]) });

const { length, dead } = await queue.show();
assert.deepEqual({ runs, length, dead }, { runs: 8, length: 0, dead: 0 });
await held.release();
await server.stop();
