// Credentials beyond the shared vectors of the conformance suite, which cover only variables.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import https from 'node:https';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { inspect } from 'node:util';
import { connect, forward, serve, until, warnings } from './setup.js';

const folder = mkdtempSync(join(tmpdir(), 'coracle-credentials-'));
after(() => rmSync(folder, { recursive: true }));
const path = (name) => join(folder, name);
const read = (name) => readFileSync(path(name), 'utf8');
for (const args of [['authority'], ['node', 'n1', '127.0.0.1'], ['client', 'ann'], ['client', 'bob']]) {
  execFileSync(process.env.CORACLE_BIN, ['cert', ...args, '--dir', '.'], { cwd: folder, stdio: 'ignore' });
}

function write(name, text) {
  writeFileSync(path('draft'), text);
  renameSync(path('draft'), path(name));
  return path(name);
}

/** Returns a handler that forwards a request if it `isAccepted`, and otherwise responds with 401. */
function guard(t, isAccepted) {
  return (request, response) => {
    if (isAccepted(request)) return forward(t, request, response);
    response.writeHead(401).end('{"code":"unauthenticated","retry":"never","effect":"none"}');
  };
}

async function serveTls(t, isAccepted = () => true) {
  const options = { cert: read('n1.pem'), key: read('n1.key'), ca: read('clients-ca.pem'), requestCert: true };
  const listener = https.createServer(options, guard(t, isAccepted));
  await once(listener.listen(0, '127.0.0.1'), 'listening');
  t.after(() => listener.close().closeAllConnections());
  return { listener, url: `https://127.0.0.1:${listener.address().port}` };
}

test('options have the precedence of the variables, and errors do not show a misplaced secret', async (t) => {
  const url = await serve(
    t,
    guard(t, ({ headers }) => headers.authorization === 'Bearer first'),
  );
  await connect(t, { url, token: 'first', user: 'ann', tokenFile: '/missing' }).kv.get('a');
  for (const options of [{ tokenFile: 'hunter2' }, { user: 'ann', passwordFile: 'hunter2\0' }]) {
    await assert.rejects(connect(t, options).kv.get('a'), (error) => !inspect(error).includes('hunter2'));
  }
  await assert.rejects(connect(t, { tokenFile: '/dev/zero' }).kv.get('a'), /longer than 16 KiB/);
});

test('the trusted certificate can be that of the server', async (t) => {
  const { url } = await serveTls(t);
  await connect(t, { url, tls: { ca: read('n1.pem'), cert: read('ann.pem'), key: read('ann.key') } }).kv.get('a');
});

test('TLS files from Windows are read whole, or rejected with a hint', async (t) => {
  const { url } = await serveTls(t);
  const getWith = (encoding) => {
    const saved = (name) => Buffer.from(`\uFEFF${read(name).replaceAll('\n', '\r\n')}`, encoding);
    const caFile = write('bundle', Buffer.concat([saved('clients-ca.pem'), saved('nodes-ca.pem')]));
    const tls = { caFile, certFile: write('cert', saved('ann.pem')), keyFile: write('key', saved('ann.key')) };
    return connect(t, { url, tls }).kv.get('a');
  };
  await getWith('utf8');
  await assert.rejects(getWith('utf16le'), { name: 'TlsError', message: /use PEM in ASCII or DER/ });
});

test('a damaged certificate in a bundle is an error', async (t) => {
  const { url } = await serveTls(t);
  const ca = `${read('nodes-ca.pem')}-----BEGIN CERTIFICATE-----\nAAAA`;
  await assert.rejects(connect(t, { url, tls: { ca } }).kv.get('a'), /cannot use the CA certificate in tls.ca/);
});

test('a rejected certificate is replaced, and unusable files leave the old one in use', async (t) => {
  let accepted = 'ann';
  const { url, listener } = await serveTls(t, ({ socket }) => socket.getPeerCertificate().subject.CN === accepted);
  const certFile = write('identity', read('ann.pem') + read('ann.key'));
  const { kv } = connect(t, { url, tls: { caFile: path('nodes-ca.pem'), certFile } });
  await kv.get('a');
  const logged = warnings(t);
  write('identity', '');
  // Node replaces a closed idle connection by itself, so the next one must fail to cause a failover.
  listener.closeAllConnections();
  listener.once('secureConnection', (socket) => socket.destroy());
  await kv.get('a');
  assert.match(logged.join(), /earlier TLS files stay in use/);
  write('identity', read('bob.pem') + read('bob.key'));
  accepted = 'bob';
  await kv.get('a');
});

test('a token from a pipe also reaches the keep-alive thread', async (t) => {
  let renewals = 0;
  const isAccepted = ({ headers, url }) => {
    const isValid = headers.authorization === 'Bearer piped';
    if (isValid && url.includes('/renew')) renewals++;
    return isValid;
  };
  const url = await serve(t, guard(t, isAccepted));
  execFileSync('mkfifo', [path('pipe')]);
  spawn('sh', ['-c', 'echo piped >pipe'], { cwd: folder });
  const c = connect(t, { url, tokenFile: path('pipe'), keepAlive: 'thread' });
  await c.session('6s');
  await until(() => renewals > 0);
  await c.close();
});

test('an acknowledgement, a mirror and a resolver outlast a token that is replaced late', async (t) => {
  let token = 'old';
  const rejected = [];
  const isAccepted = ({ headers, url }) => headers.authorization === `Bearer ${token}` || !rejected.push(url);
  const streams = [];
  const guarded = guard(t, isAccepted);
  const url = await serve(t, (request, response) => {
    if (request.url.includes('watch=true')) streams.push(response);
    return guarded(request, response);
  });
  const c = connect(t, { url, tokenFile: write('token', token) });
  const [mirror, resolver] = [await c.kv.mirror('late/'), await c.service('late').resolver()];
  await c.queue('late').send('x');
  const [job] = await c.queue('late').receive();
  const logged = warnings(t);
  token = 'new';
  for (const stream of streams) stream.destroy();
  const acked = job.ack();
  await connect(t).service('late').register({ address: 'a' });
  await until(() => ['/ack', '/services/'].every((part) => rejected.some((it) => it.includes(part))));
  write('token', token);
  await acked;
  await c.kv.put('late/a', '');
  await c.service('late').register({ address: 'b' });
  await until(() => mirror.size === 1 && resolver.instances.length === 2);
  assert.match(logged.join(), /credentials were rejected/);
  await c.close();
});

test('a 401 ends a registration, a mirror and a resolver if the token is fixed', async (t) => {
  const logged = warnings(t);
  let isAccepted = true;
  const sockets = new Set();
  const url = await serve(
    t,
    guard(t, ({ socket }) => sockets.add(socket) && isAccepted),
  );
  const c = connect(t, { url, token: 'fixed' });
  const registration = await c.service('fixed').register({ address: 'a', ttl: '3s' });
  const [mirror, resolver] = [await c.kv.mirror('fixed/'), await c.service('fixed').resolver()];
  isAccepted = false;
  for (const socket of sockets) socket.destroy();
  await until(() => registration.state === 'ended' && logged.filter((it) => it.includes('has stopped')).length === 2);
  assert.equal(registration.signal.reason.reason, 'unauthenticated');
  assert.throws(() => mirror.size, { status: 401 });
  assert.throws(() => resolver.pick(), { status: 401 });
});
