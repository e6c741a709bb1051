// A CommonJS program. An ES module in the same process must get the same classes.

const assert = require('node:assert/strict');
const required = require('coracle-client');
const { startServer } = require('coracle-client/testing');

async function main() {
  const imported = await import('coracle-client');
  assert.deepEqual({ ...imported }, { ...required });
  assert.equal((await import('coracle-client/testing')).startServer, startServer);

  const server = await startServer();
  const coracle = server.client({ keepAlive: 'thread' });
  await coracle.lock('a').run(async ({ fence }) => {
    await coracle.kv.put('a', imported.Value.json(1), { fence });
    await assert.rejects(coracle.lock('a').acquire(), imported.NotAcquiredError);
  });
  await server.stop();
}

main();
