// Child processes and temporary directories that end with this process, even if it is killed.
//
// Each has a shell that waits for the end of a pipe from this process, and then cleans up.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, mkdtempSync, openSync } from 'node:fs';
import net from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';

/** Returns the path of the server binary. */
export function serverBinary() {
  if (!process.env.CORACLE_BIN) throw new Error('set CORACLE_BIN to the server binary');
  return path.resolve(process.env.CORACLE_BIN);
}

/** Returns the server flags that serve the console from CORACLE_CONSOLE_DIR instead of the binary, if that is set. */
export function consoleFlags() {
  return process.env.CORACLE_CONSOLE_DIR ? ['--console-dir', path.resolve(process.env.CORACLE_CONSOLE_DIR)] : [];
}

/** Starts the server binary with its output appended to the file `log`. `stop` resolves when it has exited. */
export function startServerProcess(args, log) {
  const output = openSync(log, 'a');
  // Variables such as CORACLE_URL may be meant for a real cluster.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('CORACLE_')));
  // `detached` creates a process group, so `kill 0` reaches only the server and the shell that watches the pipe.
  const script = 'exec 3<&0; { read -r _ <&3; kill -9 0; } & exec "$@" 3<&- </dev/null';
  const child = spawn('sh', ['-c', script, 'sh', serverBinary(), ...args], {
    env,
    detached: true,
    stdio: ['pipe', output, output],
  });
  closeSync(output);
  const exited = once(child, 'exit');
  return {
    pid: child.pid,
    isRunning: () => child.exitCode === null && child.signalCode === null,
    async stop(signal = 'SIGKILL') {
      child.kill(signal);
      await exited;
    },
  };
}

/** Creates a directory that is deleted by `remove`, or when this process ends. */
export function temporaryDirectory() {
  const directory = mkdtempSync(path.join(tmpdir(), 'coracle-console-'));
  // The second attempt covers a server that was still writing during the first.
  const script = 'read -r _; rm -rf "$1" || { sleep 2; rm -rf "$1"; }';
  const child = spawn('sh', ['-c', script, 'sh', directory], { detached: true, stdio: ['pipe', 'ignore', 'ignore'] });
  const exited = once(child, 'exit');
  return {
    path: directory,
    async remove() {
      child.stdin.end();
      await exited;
    },
  };
}

const assigned = new Set();

/**
 * Returns a port such that it is free at each of the `offsets`. The ports are below the range that the kernel assigns
 * to outgoing connections, so they stay free while a node restarts, and above the range that the Rust tests reserve.
 */
export async function freePort(offsets = [0]) {
  for (;;) {
    const base = 30_000 + Math.floor(Math.random() * 2500);
    const ports = offsets.map((offset) => base + offset);
    if (ports.some((port) => assigned.has(port))) continue;
    for (const port of ports) assigned.add(port);
    if ((await Promise.all(ports.map(isFree))).every(Boolean)) return base;
  }
}

function isFree(port) {
  return new Promise((resolve, reject) => {
    const server = net.createServer();
    server.on('error', (error) => (error.code === 'EADDRINUSE' ? resolve(false) : reject(error)));
    server.listen(port, '127.0.0.1', () => server.close(() => resolve(true)));
  });
}
