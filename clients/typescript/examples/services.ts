// Registers a web server, and calls it through a resolver.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { Coracle, authority } from 'coracle-client';

await using coracle = new Coracle();
await using server = createServer((_request, response) => response.end('hello'));
await once(server.listen(0, '127.0.0.1'), 'listening');
const { address, port } = server.address() as AddressInfo;

// docs:begin
// The instance is renewed in the background, and registered again if it expires.
await using registration = await coracle.service('web').register({ address, port, zone: 'east' });

// A caller picks from a local copy, which outlasts an outage of the cluster.
await using web = await coracle.service('web').resolver();
const instance = web.pick({ zone: 'east' });
if (!instance) throw new Error('no instance of web is healthy');
const response = await fetch(`http://${authority(instance)}/`);
// docs:end

assert.equal(instance.id, registration.id);
assert.equal(await response.text(), 'hello');
