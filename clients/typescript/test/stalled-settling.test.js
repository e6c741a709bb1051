// One stalled request must not use up the time of a shutdown for the other messages.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { ClosedError } from 'coracle-client';
import { collect, connect, proxy, until, warnings } from './setup.js';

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

/** Runs a worker on one message through a proxy, and stops it when the handler starts or the proxy calls `stop`. */
async function stopThroughProxy(t, name, onStep) {
  const queue = connect(t).queue(name);
  await queue.send('job');

  const shutdown = new AbortController();
  const url = await proxy(t, (request, step) => onStep(request.url, step, () => shutdown.abort()));
  const handler = async (job) => {
    shutdown.abort();
    await once(job.signal, 'abort');
  };
  await connect(t, { url }).queue(name).work(handler, { visibility: '10m', gracePeriod: 0, signal: shutdown.signal });

  const [{ state }] = await collect(queue.messages());
  return state;
}

test('a stopping worker repeats a requeue that gets no response', async (t) => {
  const logged = warnings(t);
  let nacks = 0;

  const state = await stopThroughProxy(t, 'unanswered', async (url, step) => {
    if (step === 'request' && url.includes('/nack') && ++nacks === 1) await new Promise(() => undefined);
  });

  assert.equal(state, 'ready');
  assert.deepEqual(logged, []);
});

test('a stopping worker reports the jobs that it could not settle', async (t) => {
  const logged = warnings(t);
  const reported = Promise.withResolvers();

  const state = await stopThroughProxy(t, 'unsettled', async (url, step) => {
    if (step === 'request' && url.includes('/nack')) await reported.promise;
  });
  reported.resolve();

  assert.equal(state, 'in_flight');
  assert.match(logged.join('\n'), /queues\/unsettled has ended before 1 of its jobs were settled/);
});

test('a stopping worker reports a receive that it could not undo', async (t) => {
  const logged = warnings(t);
  const reported = Promise.withResolvers();

  const state = await stopThroughProxy(t, 'in-transit', async (url, step, stop) => {
    if (step !== 'response' || !url.includes('/receive')) return;
    stop();
    await reported.promise;
  });
  reported.resolve();

  assert.equal(state, 'in_flight');
  assert.match(logged.join('\n'), /receive from \S*queues\/in-transit is not undone yet/);
});
