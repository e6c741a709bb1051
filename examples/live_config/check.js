// Runs three shops, changes their settings, and kills the server. It prints PASS or FAIL.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout } from 'node:timers/promises';
import { inspect, isDeepStrictEqual } from 'node:util';
import { Coracle } from 'coracle-client';
import { PREFIX } from './settings.js';

/** @typedef {import('node:child_process').ChildProcess} ChildProcess */
/** @typedef {import('./settings.js').Settings} Settings */

const PATIENCE = 60_000;
const data = mkdtempSync(join(tmpdir(), 'live-config-'));
const address = `127.0.0.1:${await freePort()}`;
const env = { PATH: process.env['PATH'] };
/** @type {ChildProcess[]} */
const children = [];

process.on('exit', (code) => {
  for (const child of children) child.kill('SIGKILL');
  rmSync(data, { recursive: true, force: true, maxRetries: 5 });
  console.log(code === 0 ? 'PASS' : 'FAIL');
});
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => process.exit(1));

/** @returns {Promise<number>} */
async function freePort() {
  const listener = createServer();
  await once(listener.listen(0, '127.0.0.1'), 'listening');
  const { port } = /** @type {import('node:net').AddressInfo} */ (listener.address());
  await once(listener.close(), 'close');
  return port;
}

/** @returns {ChildProcess} */
function startNode() {
  const args = ['serve', '--listen', address, '--peer-listen', '127.0.0.1:0', '--data', data];
  const node = spawn(process.env['CORACLE_BIN'] || 'coracle', args, { env, stdio: 'ignore' });
  children.push(node);
  return node;
}

/** @returns {Promise<{ child: ChildProcess, url: string }>} */
async function startShop() {
  const program = `${import.meta.dirname}/shop.js`;
  const child = spawn(process.execPath, [program], {
    env: { CORACLE_URL: address },
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  children.push(child);
  const [url] = await once(createInterface(child.stdout), 'line', { signal: AbortSignal.timeout(PATIENCE) });
  return { child, url };
}

/**
 * Waits until every shop reports `expected`. Each request on the way must succeed.
 *
 * @param {string} step
 * @param {{ settings: Settings, connected: boolean, rejected?: string }} expected
 */
async function expectEverywhere(step, expected) {
  const end = performance.now() + PATIENCE;
  for (const { url } of shops) {
    for (let actual; !isDeepStrictEqual((actual = await (await fetch(url)).json()), expected); await setTimeout(20)) {
      assert.ok(performance.now() < end, `${step}: expected ${inspect(expected)}, but got ${inspect(actual)}`);
    }
  }
  console.log(`ok: ${step}`);
}

/** @param {Record<string, string>} values */
async function change(values) {
  const txn = coracle.txn();
  for (const [name, value] of Object.entries(values)) txn.put(PREFIX + name, value);
  await txn.commit();
}

const coracle = new Coracle({ url: address, env: {}, timeout: PATIENCE });
const node = startNode();
await change({ greeting: 'hello', 'min-order': '1', 'max-order': '10' });
const shops = await Promise.all([startShop(), startShop(), startShop()]);
let settings = { greeting: 'hello', minOrder: 1, maxOrder: 10 };
await expectEverywhere('the shops start with the stored settings', { settings, connected: true });

await change({ 'min-order': '50', 'max-order': '100' });
settings = { ...settings, minOrder: 50, maxOrder: 100 };
await expectEverywhere('two settings change together', { settings, connected: true });

await change({ greeting: 'never shown', 'max-order': 'lots' });
const rejected = 'max-order must be a whole number, but is "lots"';
await expectEverywhere('an invalid change is rejected as a whole', { settings, connected: true, rejected });

await change({ greeting: 'welcome', 'max-order': '200' });
settings = { ...settings, greeting: 'welcome', maxOrder: 200 };
await expectEverywhere('the correction is applied', { settings, connected: true });

node.kill('SIGKILL');
await once(node, 'exit');
await expectEverywhere('the shops keep working while the server is down', { settings, connected: false });

startNode();
await change({ greeting: 'welcome back' });
settings = { ...settings, greeting: 'welcome back' };
await expectEverywhere('the shops catch up after the restart', { settings, connected: true });

for (const { child } of shops) {
  child.stdin?.end();
  assert.deepEqual(await once(child, 'exit', { signal: AbortSignal.timeout(PATIENCE) }), [0, null]);
}
await coracle.close();
process.exit(0);
