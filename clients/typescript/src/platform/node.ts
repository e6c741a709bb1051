/** The platform for Node. */

import { AsyncResource } from 'node:async_hooks';
import { Buffer } from 'node:buffer';
import cluster from 'node:cluster';
import { closeSync, existsSync, fstatSync, openSync, readSync } from 'node:fs';
import { hostname, uptime } from 'node:os';
import { basename } from 'node:path';
import process from 'node:process';
import { setImmediate } from 'node:timers/promises';
import { getSystemErrorMap } from 'node:util';
import { NodeConnector, tlsAdvice } from './node-tls.js';
import type { FileContents, Platform } from './platform.js';

const moduleContext = new AsyncResource('coracle');

function readFile(path: string, limit: number): FileContents {
  let file: number | undefined;
  try {
    file = openSync(path, 'r');
    const parts = [];
    for (let length = 0; length < limit;) {
      const part = Buffer.alloc(16 * 1024);
      const count = readSync(file, part);
      if (count === 0) break;
      parts.push(part.subarray(0, count));
      length += count;
    }
    return { bytes: Buffer.concat(parts), isRegular: fstatSync(file).isFile() };
  } catch (error) {
    // Node's own message contains the path.
    const problem = getSystemErrorMap().get((error as { errno?: number }).errno ?? 0);
    return { problem: problem?.join(': ') ?? 'it is not a valid file name', exists: existsSync(path) };
  } finally {
    if (file !== undefined) closeSync(file);
  }
}

function processName(): string {
  // Without a script, `argv[1]` is the first argument.
  const isInline = process.execArgv.some((option) => /^(-e|-p|-pe|--eval|--print)(=|$)/.test(option));
  const program = basename((isInline ? undefined : process.argv[1]) ?? 'node');
  return `${program.slice(0, 32)}@${hostName().slice(0, 64)}/${String(process.pid)}`;
}

function hostName(): string {
  try {
    return hostname();
  } catch {
    // A sandbox can deny it.
    return 'unknown';
  }
}

export const platform: Platform = {
  env: process.env,
  pageUrl: () => undefined,

  bootTime() {
    // On other systems, the uptime is too coarse or is derived from the wall clock.
    if (process.platform !== 'linux') return undefined;
    try {
      return uptime() * 1000;
    } catch {
      return undefined;
    }
  },

  unref(timer) {
    timer.unref();
  },

  nextTurn: () => setImmediate(),
  runDetached: (task) => moduleContext.runInAsyncScope(task),
  portSharer: () => (cluster.isWorker ? String(process.pid) : undefined),
  processName,
  readFile,

  createConnector: (tls, files) => new NodeConnector(tls, files),
  tlsAdvice,

  async startKeepAliveThread(settings, transport) {
    const { KeepAliveThread } = await import('../session/thread.js');
    return KeepAliveThread.start(settings, transport);
  },
};
