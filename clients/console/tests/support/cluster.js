// A cluster of real server processes on loopback.

import { randomBytes } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Api } from './api.js';
import { consoleFlags, freePort, startServerProcess, temporaryDirectory } from './process.js';
import { until } from './wait.js';

/** A host name that the browser resolves to loopback, but does not treat as a secure context. */
export const PLAIN_HOST = 'console.coracle.test';

class ClusterNode {
  #args;
  #log;
  #process;

  constructor(name, url, args, log) {
    this.name = name;
    this.url = url;
    this.#args = args;
    this.#log = log;
  }

  get pid() {
    return this.#process.pid;
  }

  /** Starts the node unless it is running, and waits until it is ready, which needs a quorum. */
  async start() {
    if (!this.#process?.isRunning()) this.#process = startServerProcess(this.#args, this.#log);
    const failure = (what) => `${this.name} ${what}:\n${readFileSync(this.#log, 'utf8').slice(-2000)}`;
    await until(
      () => {
        if (!this.#process.isRunning()) throw new Error(failure('exited'));
        return isReady(this.url);
      },
      () => failure('did not become ready'),
    );
  }

  /** Kills the node with SIGKILL, and waits until it has exited. */
  async kill() {
    await this.#process?.stop();
  }
}

/** Returns whether the node at `url` serves requests. */
export async function isReady(url) {
  try {
    const response = await fetch(`${url}/readyz`, { signal: AbortSignal.timeout(5000) });
    await response.text();
    return response.ok;
  } catch {
    return false;
  }
}

/**
 * Starts a cluster. With `auth`, authentication is enabled and `token` is an admin token. `flags` go to every node,
 * and `scheme` must be `https` if they enable TLS.
 */
export async function startCluster({ auth = false, size = 3, flags = [], scheme = 'http' } = {}) {
  const directory = temporaryDirectory();
  const token = auth ? `cor_${randomBytes(32).toString('hex')}` : undefined;
  const tokenFile = join(directory.path, 'admin.token');
  if (auth) writeFileSync(tokenFile, token, { mode: 0o600 });

  const ports = await Promise.all(Array.from({ length: size }, () => freePort([0, 1])));
  const members = ports.map((port, index) => `n${index + 1}=127.0.0.1:${port + 1}`).join(',');
  const nodes = ports.map((port, index) => {
    const name = `n${index + 1}`;
    const args = [
      ['serve', '--name', name, '--data', join(directory.path, name), '--initial-cluster', members],
      ['--listen', `127.0.0.1:${port}`, '--peer-listen', `127.0.0.1:${port + 1}`, '--allowed-host', PLAIN_HOST],
      // Small log files are quick to allocate, and a longer timeout avoids needless elections on a busy machine.
      ['--segment-bytes', '4MiB', '--election-timeout', '1s'],
      auth ? ['--admin-token-file', tokenFile] : [],
      consoleFlags(),
      flags,
    ];
    return new ClusterNode(name, `${scheme}://127.0.0.1:${port}`, args.flat(), join(directory.path, `${name}.log`));
  });

  const urls = nodes.map((node) => node.url);
  const cluster = {
    nodes,
    token,
    url: urls[0],
    /** Returns an API client. It uses the admin token unless another is given. */
    api: (as = token) => new Api(urls, as),
    /** Returns the node that is the leader. */
    leader: () =>
      until(async () => {
        const { items } = await cluster.api().get('/v1/members');
        return nodes.find((node) => node.name === items.find((member) => member.leader)?.name);
      }),
    /** Starts the nodes that are not running, and waits until all are ready. */
    start: () => Promise.all(nodes.map((node) => node.start())),
    async stop() {
      await Promise.all(nodes.map((node) => node.kill()));
      await directory.remove();
    },
  };
  try {
    await cluster.start();
  } catch (error) {
    await cluster.stop();
    // Another process took a port between the check and the node's start.
    if (error.message.includes('Address already in use')) return startCluster({ auth, size, flags, scheme });
    throw error;
  }
  return cluster;
}
