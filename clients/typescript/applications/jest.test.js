// A test in Jest's default configuration. Its sandbox has other global classes than Node's own modules.

const { execFileSync } = require('node:child_process');
const { NotAcquiredError, TlsError, Value } = require('coracle-client');
const { startServer } = require('coracle-client/testing');

jest.setTimeout(60_000);
let server;
beforeAll(async () => (server = await startServer()));
afterAll(() => server.stop());

test('values keep their bytes', async () => {
  const { kv } = server.client();
  await kv.put('json', Value.json({ a: [1] }));
  await kv.put('bytes', execFileSync('echo', ['x']));
  expect((await kv.get('json')).value.json()).toStrictEqual({ a: [1] });
  expect((await kv.get('bytes')).value.text()).toBe('x\n');
});

test.each(['event-loop', 'thread'])('a lock excludes others with keepAlive %s', async (keepAlive) => {
  const lock = server.client({ keepAlive }).lock(keepAlive);
  await lock.run(() => expect(lock.acquire()).rejects.toThrow(NotAcquiredError));
});

test('a worker processes a message', async () => {
  const queue = server.client().queue('q');
  const shutdown = new AbortController();
  await queue.configure({});
  await queue.send('x');
  await queue.work(() => shutdown.abort(), { signal: shutdown.signal });
  expect((await queue.show()).length).toBe(0);
});

test("Node's own errors are recognized", async () => {
  const coracle = server.client({ url: server.url.replace('http:', 'https:') });
  await expect(coracle.kv.get('a')).rejects.toThrow(TlsError);
  await coracle.close();
});
