/// <reference lib="es2022" preserve="true" />
/// <reference lib="esnext.disposable" preserve="true" />

/** Starts a real Coracle node for tests. It works with any test runner, and only in Node. */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createRequire } from 'node:module';
import type { Socket } from 'node:net';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { abortable } from './abort.js';
import { checkOptions } from './arguments.js';
import { Coracle } from './client.js';
import { settlesWithin } from './clock.js';
import type { ClientOptions } from './config.js';
import { milliseconds } from './duration.js';
import type { Duration } from './duration.js';
import { UnreachableError, messageOf } from './errors.js';
import { parseObject } from './transport/response.js';

export interface ServerOptions {
  /** The server binary. Default: `CORACLE_BIN`, else the `coracle-server` package, else `coracle` on the `PATH`. */
  binary?: string | undefined;
  /** How long the node may take to start. Default: 30 s. */
  timeout?: Duration | undefined;
  signal?: AbortSignal | undefined;
}

export interface TestServer extends AsyncDisposable {
  readonly url: string;
  /** The node's process ID, for tests that pause or kill it. */
  readonly pid: number;
  /** Returns a new client that ignores the `CORACLE_*` variables. It is closed when the server stops. */
  client(options?: ClientOptions): Coracle;
  /** Stops the node and removes its data. That also happens when this process ends, even if it is killed. */
  stop(): Promise<void>;
}

const STOP_TIMEOUT = 10_000;

function findBinary(): string {
  if (process.env['CORACLE_BIN']) return process.env['CORACLE_BIN'];
  for (const from of [import.meta.url, join(process.cwd(), 'package.json')]) {
    const require = createRequire(from);
    try {
      require.resolve('coracle-server');
    } catch {
      continue;
    }
    return (require('coracle-server') as { binaryPath(): string }).binaryPath();
  }
  return 'coracle';
}

/** Starts one node on a free loopback port, with a temporary data directory. */
export async function startServer(options: ServerOptions = {}): Promise<TestServer> {
  checkOptions(options, ['binary', 'timeout', 'signal']);
  const timeout = milliseconds(options.timeout ?? '30s', 'timeout');
  const binary = options.binary ?? findBinary();
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('CORACLE_')));
  // The node stops when its stdin closes, which the kernel does when this process dies.
  // In its own process group, it outlasts a Ctrl-C, so the test can still clean up.
  const child = spawn(binary, ['dev', '--fixture'], { env, stdio: 'pipe', detached: process.platform !== 'win32' });
  let log = '';
  child.stderr.setEncoding('utf8').on('data', (text: string) => (log = (log + text).slice(-4096)));
  child.stdin.on('error', () => undefined);
  const exited = once(child, 'close').then(([code, signal]) => `it ended with ${String(signal ?? code)}`, messageOf);
  const stopNode = async (): Promise<void> => {
    child.stdin.end();
    if (await settlesWithin(exited, STOP_TIMEOUT)) return;
    child.kill('SIGKILL');
    await settlesWithin(exited, STOP_TIMEOUT);
  };

  let url: unknown;
  try {
    const line = once(createInterface(child.stdout), 'line').then(([first]) => {
      url = parseObject(Buffer.from(first as string))?.['url'];
      return 'it printed no URL';
    });
    const outcome = abortable(Promise.race([line, exited]), [options.signal]);
    const reason = (await settlesWithin(outcome, timeout)) ? await outcome : `it was not ready within ${timeout} ms`;
    if (typeof url !== 'string') {
      const advice = 'set CORACLE_BIN to the server binary, or install the coracle-server package';
      throw new UnreachableError(`cannot start ${binary}: ${reason}; ${advice}\n${log}`.trim());
    }
  } catch (error) {
    child.kill();
    await stopNode();
    throw error;
  }
  child.unref();
  for (const pipe of [child.stdin, child.stdout, child.stderr]) (pipe as Socket).unref();

  const clients: Coracle[] = [];
  const stop = async (): Promise<void> => {
    await Promise.all(clients.splice(0).map((client) => client.close({ timeout: 0 })));
    await stopNode();
  };
  const nodeUrl = url;
  return {
    url: nodeUrl,
    pid: child.pid ?? 0,
    client(settings = {}) {
      const client = new Coracle({ ...settings, url: settings.url ?? nodeUrl, env: settings.env ?? {} });
      clients.push(client);
      return client;
    },
    stop,
    [Symbol.asyncDispose]: stop,
  };
}
