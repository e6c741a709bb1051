// A node for each test file, a proxy in front of it, and waits with generous deadlines.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import http from 'node:http';
import { after } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { promisify } from 'node:util';
import { startServer } from 'coracle-client/testing';

export const PATIENCE = 60_000;

export const server = await startServer();
after(() => server.stop());

/** Returns a client that is closed after the test. */
export function connect(t, options) {
  const client = server.client(options);
  t.after(() => client.close());
  return client;
}

export async function until(condition) {
  for (const end = performance.now() + PATIENCE; !(await condition()); await setTimeout(10)) {
    assert.ok(performance.now() < end, `timed out waiting for ${condition}`);
  }
}

export async function collect(iterable) {
  const items = [];
  for await (const item of iterable) items.push(item);
  return items;
}

/** Starts an HTTP server that is closed after the test, and returns its URL. */
export async function serve(t, handler) {
  const listener = http.createServer(handler);
  await once(listener.listen(0, '127.0.0.1'), 'listening');
  t.after(() => {
    listener.close();
    listener.closeAllConnections();
  });
  return `http://127.0.0.1:${listener.address().port}`;
}

/** Forwards a request to a node. It awaits `onStep` before forwarding the request and the response. */
export async function forward(t, request, response, { to = server.url, onStep } = {}) {
  const body = Buffer.concat(await request.toArray());
  await onStep?.(request, 'request');
  const { method, headers } = request;
  const upstream = http.request(to + request.url, { method, headers, agent: false }).end(body);
  t.after(() => upstream.destroy());
  upstream.on('error', () => response.destroy());
  upstream.on('response', async (message) => {
    message.on('error', () => response.destroy());
    await onStep?.(request, 'response');
    message.pipe(response.writeHead(message.statusCode, message.headers));
  });
}

/** Starts a proxy for the node, and returns its URL. */
export function proxy(t, onStep) {
  return serve(t, (request, response) => forward(t, request, response, { onStep }));
}

/** Returns a list that collects the warnings until the test ends. */
export function warnings(t) {
  const logged = [];
  t.mock.method(console, 'warn', (line) => logged.push(line));
  return logged;
}

/** Runs a module in a new process, with a `coracle` client, and returns its output once it has ended by itself. */
export async function runProgram(source, { options = {}, flags = [], log = /^$/ } = {}) {
  const prelude = `
    import assert from 'node:assert/strict';
    import { Coracle, Value } from 'coracle-client';
    const coracle = new Coracle(${JSON.stringify({ url: server.url, env: {}, ...options })});`;
  const args = [...flags, '--input-type=module', '--eval', prelude + source];
  const cwd = new URL('..', import.meta.url);
  const { stdout, stderr } = await promisify(execFile)(process.execPath, args, { cwd, timeout: PATIENCE });
  assert.match(stderr, log);
  return stdout.trim();
}
