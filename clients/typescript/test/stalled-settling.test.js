// One stalled request must not use up the time of a shutdown for the other messages.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { ClosedError } from 'coracle-client';
import { collect, connect, proxy, until } from './setup.js';

const JOBS = 20;

/** Returns a client whose first ack or nack stalls, with its retries, until another has arrived. */
async function connectWithStall(t) {
  const stalled = Promise.withResolvers();
  const overtaken = Promise.withResolvers();
  let first;
  const url = await proxy(t, async (request, step) => {
    if (step !== 'request' || !/\/n?ack\b/.test(request.url)) return;
    first ??= request.url;
    stalled.resolve();
    if (request.url !== first) overtaken.resolve();
    await overtaken.promise;
  });
  return { client: connect(t, { url }), stalled: stalled.promise };
}

for (const ending of ['stop', 'close']) {
  for (const verb of ['ack', 'nack']) {
    test(`a stalled ${verb} does not hold back the others at a ${ending}`, async (t) => {
      const name = `${ending}-${verb}`;
      const queue = connect(t).queue(name);
      await queue.sendAll(Array.from({ length: JOBS }, () => ({ value: 'job' })));
      const { client, stalled } = await connectWithStall(t);

      const shutdown = new AbortController();
      const finish = Promise.withResolvers();
      let running = 0;
      const handler = async (job) => {
        const isFirst = ++running === 1;
        await (verb === 'ack' ? finish.promise : once(job.signal, 'abort'));
        if (!isFirst) await stalled;
      };
      const options = { concurrency: JOBS, visibility: '10m', gracePeriod: 0, signal: shutdown.signal };
      const working = client.queue(name).work(handler, options);
      await until(() => running === JOBS);

      finish.resolve();
      if (ending === 'stop') shutdown.abort();
      await (ending === 'stop' ? working : Promise.all([assert.rejects(working, ClosedError), client.close()]));

      const states = (await collect(queue.messages())).map(({ state }) => state);
      assert.deepEqual(states, verb === 'ack' ? [] : Array(JOBS).fill('ready'));
    });
  }
}
