// Three workers share a port. The service stays registered when one of them stops.

import assert from 'node:assert/strict';
import cluster from 'node:cluster';
import { once } from 'node:events';
import http from 'node:http';
import { Coracle, authority } from 'coracle-client';
import { startServer } from 'coracle-client/testing';

const address = '127.0.0.1';

if (cluster.isPrimary) {
  const server = await startServer();
  const service = server.client().service('web');
  const workers = [];
  while (workers.length < 3) {
    workers.push(cluster.fork({ CORACLE_URL: server.url }));
    await once(workers.at(-1), 'message');
  }
  const stop = (worker) => worker.send('stop') && once(worker, 'exit');
  await stop(workers.pop());
  assert.equal((await service.instances({ healthy: true })).length, 2);
  assert.equal(await (await fetch(`http://${authority(await service.pick())}`)).text(), 'hello');
  await Promise.all(workers.map(stop));
  assert.equal((await service.register({ address, port: 80 })).id, `${address}:80`);
  await server.stop();
} else {
  const listener = http.createServer((_, response) => response.end('hello'));
  await once(listener.listen(0, address), 'listening');
  const registration = await new Coracle().service('web').register({ address, port: listener.address().port });
  process.send('registered');
  await once(process, 'message');
  await registration.close({ linger: 0 });
  process.exit();
}
