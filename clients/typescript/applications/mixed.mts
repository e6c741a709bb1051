// An ES module that shares the package's types with a CommonJS library.

import { Coracle } from 'coracle-client';
import type { api } from 'coracle-client';
import { startServer } from 'coracle-client/testing';
import { lockDeploy } from './library.cjs';

await using server = await startServer();
await using coracle = new Coracle({ url: server.url, env: {} });
await using outer = await lockDeploy(coracle);
const lock: api.Lock = await coracle.lock('inner').run(() => coracle.lock('deploy').show(), { within: outer });
if (lock.holders.length !== 1) throw new Error('the lock is not held');
