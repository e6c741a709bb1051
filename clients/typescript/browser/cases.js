// The cases that run in the page. A reverse proxy serves the node under /coracle.

import { Coracle, Value } from 'coracle-client';

function equal(actual, expected) {
  const [left, right] = [JSON.stringify(actual), JSON.stringify(expected)];
  if (left !== right) throw new Error(`expected ${right}, but got ${left}`);
}

const cases = {
  async 'a path is relative to the page'(coracle) {
    await coracle.kv.put('path', 'found');
    const relative = new Coracle({ url: '../coracle/' });
    equal((await relative.kv.get('path')).value.text(), 'found');
    await relative.close();
  },

  async 'text, JSON and binary values make a round trip'({ kv }) {
    const values = [new Value('Zürich'), Value.json({ a: [1] }), new Value(Uint8Array.of(0, 128, 255))];
    for (const value of values) {
      await kv.put('values/../锁', value);
      const { bytes, contentType } = (await kv.get('values/../锁')).value;
      equal([[...bytes], contentType], [[...value.bytes], value.contentType]);
    }
  },

  async 'mirrors and resolvers follow changes'(coracle) {
    const mirror = await coracle.kv.mirror('config/');
    const resolver = await coracle.service('web').resolver();
    await coracle.kv.put('config/color', 'blue');
    await coracle.service('web').register({ id: 'a', address: 'h' });
    for await (const copy of mirror.changes()) if (copy.has('config/color')) break;
    for await (const copy of resolver.changes()) if (copy.pick()?.id === 'a') break;
  },

  async 'a worker handles a job'(coracle) {
    const queue = coracle.queue('mail');
    const shutdown = new AbortController();
    let seen;
    const worker = queue.work((job) => shutdown.abort((seen = job.headers)), { signal: shutdown.signal });
    await queue.send('x', { headers: { City: 'Zürich' } });
    await worker;
    equal(seen, { City: 'Zürich' });
  },

  async 'more locks than connections notice a loss, and leave room for other calls'(coracle) {
    const reads = new Set();
    const plainFetch = fetch;
    globalThis.fetch = (url, options) => {
      if (options.method === 'GET' && !url.endsWith('/livez')) reads.add(new URL(url).pathname);
      return plainFetch(url, options);
    };
    const losses = [];
    for (let i = 0; i < 12; i++) losses.push((await coracle.lock(`lock-${i}`).acquire({ ttl: '1h' })).lost());
    for (const i of [0, 11]) {
      await coracle.api.locksDelete({ name: `lock-${i}` });
      equal((await losses[i]).reason, 'revoked');
    }
    globalThis.fetch = plainFetch;
    // The first lock can be watched alone for a moment.
    equal([reads.has('/coracle/v1/changes'), reads.size <= 2], [true, true]);
  },
};

/** Returns "ok" or an error for each case. */
export async function runAll() {
  const results = {};
  for (const [name, run] of Object.entries(cases)) {
    let coracle;
    try {
      coracle = new Coracle({ url: '/coracle' });
      await run(coracle);
      results[name] = 'ok';
    } catch (error) {
      results[name] = String(error.stack ?? error);
    }
    await coracle?.close();
  }
  return results;
}
