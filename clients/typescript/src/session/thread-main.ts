/** The entry point of the keep-alive thread. It has its own connections and event loop. */

import { parentPort, workerData } from 'node:worker_threads';
import { Transport } from '../transport/transport.js';
import { LocalKeepAlive } from './keep-alive.js';
import type { Renewal } from './keep-alive.js';
import { stamp } from './thread-protocol.js';
import type { Command, Report, ThreadData } from './thread-protocol.js';

const { settings, pipes, port } = workerData as ThreadData;
const transport = new Transport(settings, pipes);
const keepAlive = new LocalKeepAlive(transport);
const renewals = new Map<number, Renewal>();

transport.affinity.share((sighting) => port.postMessage({ type: 'cluster', sighting } satisfies Report));
port.on('message', (command: Command) => {
  if (command.type === 'cluster') {
    transport.affinity.adopt(command.sighting, true);
    return;
  }
  const { id } = command;
  if (command.type === 'start') {
    const renewal = keepAlive.start(command.subject, command.ttl, command.delay, (result) => {
      port.postMessage({ type: 'renewal', id, result, stamp: stamp() } satisfies Report);
    });
    renewals.set(id, renewal);
  } else if (command.type === 'update') {
    renewals.get(id)?.update(command.subject, command.delay);
  } else {
    renewals.get(id)?.stop();
    renewals.delete(id);
  }
});
parentPort?.postMessage('ready');
