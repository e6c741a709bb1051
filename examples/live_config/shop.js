// A web server whose settings follow Coracle. It prints its URL, and ends when its stdin closes.

import { once } from 'node:events';
import { createServer } from 'node:http';
import { Coracle } from 'coracle-client';
import { PREFIX, readSettings } from './settings.js';

const coracle = new Coracle();
const mirror = await coracle.kv.mirror(PREFIX);

// There are no earlier settings to fall back on, so invalid ones stop the process here.
let settings = readSettings(mirror);
/** @type {string | undefined} */
let rejected;

// A request uses only local memory, so it works whether or not Coracle is reachable.
const server = createServer((_request, response) => {
  response.setHeader('content-type', 'application/json');
  response.end(JSON.stringify({ settings, rejected, connected: !mirror.error }));
});
await once(server.listen(0, '127.0.0.1'), 'listening');
const { port } = /** @type {import('node:net').AddressInfo} */ (server.address());
console.log(`http://127.0.0.1:${port}`);
process.stdin.resume().on('end', () => void mirror.close());

for await (const current of mirror.changes()) {
  try {
    settings = readSettings(current);
    rejected = undefined;
  } catch (error) {
    rejected = /** @type {Error} */ (error).message;
    console.error(`keeping the previous settings, because revision ${current.revision} is invalid: ${rejected}`);
  }
}
server.close();
await coracle.close();
