// Prints the CPU time per call, the cost of holding many locks, and lock cycles per second beside etcd.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import http from 'node:http';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { Etcd3 } from 'etcd3';
import { startServer } from '../dist/cjs/testing.mjs';

const PAIRS = 5;
const CALLS = 1500;
const LOCKS = 1000;

/** Returns the CPU time of all threads of this process, in milliseconds. */
function cpu() {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}

/** Formats the median and the range. */
function summary(values, digits) {
  const sorted = values.toSorted((a, b) => a - b).map((value) => value.toFixed(digits));
  return `${sorted[sorted.length >> 1]} (${sorted[0]} to ${sorted.at(-1)})`;
}

/** Measures both in turn, after a warm-up round, and alternates which is first. */
async function compare(title, measure, [ourName, ours], [theirName, theirs], digits) {
  const [a, b] = [[], []];
  for (let pair = 0; pair <= PAIRS; pair++) {
    if (pair % 2) b.push(await measure(theirs));
    a.push(await measure(ours));
    if (pair % 2 === 0) b.push(await measure(theirs));
  }
  for (const values of [a, b]) values.shift();
  const ratios = a.map((value, pair) => value / b[pair]);
  console.log(
    `${title}: ${ourName} ${summary(a, digits)}, ${theirName} ${summary(b, digits)}, ratio ${summary(ratios, 2)}`,
  );
}

async function cpuPerCall(server) {
  const { kv } = server.client();
  await kv.put('small', 'a small value');
  const options = { agent: new http.Agent({ keepAlive: true }), host: '127.0.0.1', port: new URL(server.url).port };
  const bare = () =>
    new Promise((resolve, reject) => {
      const onResponse = (response) => {
        let body = '';
        response.on('data', (part) => (body += part)).on('end', () => resolve(JSON.parse(body)));
      };
      http.get({ ...options, path: '/v1/kv/small?format=json' }, onResponse).on('error', reject);
    });
  const measure = async (call) => {
    const start = cpu();
    for (let i = 0; i < CALLS; i++) assert.ok((await call()).value);
    return ((cpu() - start) / CALLS) * 1000;
  };
  await compare('CPU µs per get', measure, ['client', () => kv.get('small')], ['node:http', bare], 0);
  options.agent.destroy();
}

/** Holds locks with a session each. Using their signals opens the client's stream of losses. */
async function holdLocks(server) {
  const client = server.client();
  const held = [];
  while (held.length < LOCKS) {
    const names = Array.from({ length: 20 }, (_, i) => `held-${held.length + i}`);
    held.push(...(await Promise.all(names.map((name) => client.lock(name).acquire({ ttl: '15s' })))));
  }
  for (const title of ['holding', 'holding and watching the signals of']) {
    const [start, startCpu] = [performance.now(), cpu()];
    // This covers two renewals of each session.
    await setTimeout(10_000);
    const share = (cpu() - startCpu) / (performance.now() - start);
    console.log(`${title} ${LOCKS} locks with a TTL of 15 s: ${(share * 100).toFixed(1)} % of a core`);
    assert.ok(held.every(({ signal }) => !signal.aborted));
    await setTimeout(1500);
  }
  await client.close();
}

async function freeUrl() {
  const listener = createServer();
  await once(listener.listen(0, '127.0.0.1'), 'listening');
  const { port } = listener.address();
  await once(listener.close(), 'close');
  return `http://127.0.0.1:${port}`;
}

async function lockCycles(server) {
  const data = mkdtempSync(join(tmpdir(), 'bench-etcd-'));
  const [url, peer] = [await freeUrl(), await freeUrl()];
  const flags = {
    'data-dir': data,
    'listen-client-urls': url,
    'advertise-client-urls': url,
    'listen-peer-urls': peer,
    'initial-advertise-peer-urls': peer,
    'initial-cluster': `default=${peer}`,
  };
  const args = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
  const etcdServer = spawn(process.env.CORACLE_ETCD_BIN, args, { stdio: 'ignore' });
  process.on('exit', () => {
    etcdServer.kill('SIGKILL');
    rmSync(data, { recursive: true, force: true, maxRetries: 5 });
  });
  for (let tries = 0; !(await fetch(`${url}/health`).catch(() => undefined))?.ok; await setTimeout(100)) {
    assert.ok(tries++ < 200, 'etcd did not start');
  }
  const measure = async (cycle) => {
    const start = performance.now();
    let cycles = 0;
    for (; performance.now() - start < 500; cycles++) await cycle();
    return (cycles / (performance.now() - start)) * 1000;
  };
  const etcd = new Etcd3({ hosts: url });
  const theirs = [
    'etcd3',
    () =>
      etcd
        .lock('cycle')
        .ttl(15)
        .do(() => undefined),
  ];
  const client = server.client();
  const session = await client.session();
  const cycle = (options) => () => client.lock('cycle').run(() => undefined, options);
  await compare('lock cycles per second', measure, ['own session', cycle({})], theirs, 0);
  await compare('lock cycles per second', measure, ['given session', cycle({ session })], theirs, 0);
  etcd.close();
}

for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1));
const server = await startServer();
await cpuPerCall(server);
await lockCycles(server);
await holdLocks(server);
await server.stop();
process.exit(0);
