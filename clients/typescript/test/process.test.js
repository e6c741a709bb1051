import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { startServer } from 'coracle-client/testing';
import { connect, runProgram, serve, server, until } from './setup.js';

const OPEN_EVERYTHING = `
  const name = 'p' + process.pid;
  const held = await coracle.lock(name).acquire({ ttl: '1h' });
  held.signal;
  await coracle.kv.mirror('p/');
  await coracle.service(name).register({ address: '127.0.0.1', ttl: '1h' });
  await coracle.service(name).resolver();
  await coracle.group(name).join('m', { ttl: '1h' });
  await coracle.queue(name).send('x');
  // A delivery that is garbage collected is requeued.
  globalThis.delivery = await coracle.queue(name).receive({ visibility: '1h' });
  await new Promise((resolve) => setTimeout(resolve, 700));`;

for (const keepAlive of ['event-loop', 'thread']) {
  test(`${keepAlive}: background work keeps no process alive`, async () => {
    await runProgram(OPEN_EVERYTHING, { options: { keepAlive } });
  });

  test(`${keepAlive}: close leaves no socket, timer or thread`, async () => {
    const source = `
      import { createHook } from 'node:async_hooks';
      const open = new Map();
      const init = (id, type) => ['TCPWRAP', 'Timeout', 'WORKER'].includes(type) && open.set(id, type);
      createHook({ init, destroy: (id) => open.delete(id) }).enable();
      ${OPEN_EVERYTHING}
      assert.ok(open.size > 5);
      await coracle.close();
      const end = performance.now() + 30_000;
      while (open.size > 0 && performance.now() < end) await new Promise(setImmediate);
      console.log([...open.values()].join());`;
    assert.equal(await runProgram(source, { options: { keepAlive } }), '');
  });
}

test('awaiting a loss or a change keeps the process alive', async (t) => {
  const c = connect(t);
  const source = `
    const held = await coracle.lock('awaited').acquire();
    console.log((await held.lost()).reason);
    const mirror = await coracle.kv.mirror('awaited/');
    await coracle.kv.put('ready', '');
    for await (const copy of mirror.changes()) if (copy.size > 0) break;
    console.log('changed');`;
  const output = runProgram(source, { log: /its claim was revoked/ });
  await until(async () => (await c.api.locksList({ prefix: 'awaited' })).items.length > 0);
  await c.lock('awaited').break();
  await until(() => c.kv.get('ready'));
  await c.kv.put('awaited/a', '');
  assert.equal(await output, 'revoked\nchanged');
});

test('the keep-alive thread renews a delivery and a registration while a handler blocks', async () => {
  const source = `
    const service = coracle.service('busy');
    await service.register({ address: '127.0.0.1', ttl: '6s' });
    const [before] = await service.instances();
    const queue = coracle.queue('busy');
    await queue.send('x');
    const [job] = await queue.receive({ visibility: '6s' });
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10_000);
    job.check();
    await job.ack();
    const [after] = await service.instances({ healthy: true });
    assert.equal(after.generation, before.generation);`;
  await runProgram(source, { options: { keepAlive: 'thread' } });
});

test('the fetch platform supports calls, claims, watches and workers, and follows no redirect', async (t) => {
  const redirecting = await serve(t, (request, response) => {
    response.writeHead(307, { location: server.url + request.url }).end();
  });
  const source = `
    let fetches = 0;
    const { fetch } = globalThis;
    globalThis.fetch = (...args) => (fetches++, fetch(...args));
    const bytes = Uint8Array.of(0, 255, 128);
    const mirror = await coracle.kv.mirror('web/');
    await coracle.lock('锁').run(({ fence }) => coracle.kv.put('web/../a', bytes, { fence }));
    for await (const copy of mirror.changes()) if (copy.size > 0) break;
    assert.deepEqual(mirror.get('web/../a').bytes, bytes);
    await coracle.queue('web').send(Value.json([1]), { headers: { City: 'Zürich' } });
    const controller = new AbortController();
    await coracle.queue('web').work((job) => {
      console.log(job.text(), job.headers.City, fetches > 5);
      controller.abort();
    }, { signal: controller.signal });
    await coracle.close();
    await assert.rejects(new Coracle({ url: '${redirecting}' }).kv.get('a'), /redirect/);
    await assert.rejects(new Coracle({ url: '${redirecting}', tokenFile: 'token' }).kv.get('a'), /only in Node/);`;
  assert.equal(await runProgram(source, { flags: ['--conditions=browser'] }), '[1] Zürich true');
});

test('a browser loads no module of Node', () => {
  const modules = new Set([import.meta.resolve('../dist/index.js')]);
  for (const url of modules) {
    for (const [, name] of readFileSync(new URL(url), 'utf8').matchAll(/(?:from |import\()'([^']+)'/g)) {
      assert.match(name, /^[.#]/, `${url} imports ${name}`);
      modules.add(name === '#platform' ? import.meta.resolve('../dist/platform/web.js') : new URL(name, url).href);
    }
  }
  assert.ok(modules.size > 30);
});

test('the fixture ends when its parent is killed', async (t) => {
  const source = `
    import { startServer } from 'coracle-client/testing';
    console.log((await startServer()).url);
    process.stdin.resume();`;
  const options = { cwd: new URL('..', import.meta.url), stdio: ['pipe', 'pipe', 'inherit'] };
  const parent = spawn(process.execPath, ['--input-type=module', '--eval', source], options);
  t.after(() => parent.kill());
  const url = `${String(await once(parent.stdout, 'data')).trim()}/livez`;
  const isUp = () => fetch(url).then(Boolean, () => false);
  assert.ok(await isUp());
  parent.kill('SIGKILL');
  await until(async () => !(await isUp()));
});

test('the fixture explains a binary that is missing or is not a server', async () => {
  await assert.rejects(startServer({ binary: '/no/such/coracle' }), /ENOENT.*CORACLE_BIN/);
  await assert.rejects(startServer({ binary: 'false' }), /ended with 1/);
  await assert.rejects(startServer({ binary: 'echo' }), /printed no URL/);
});

test('without CORACLE_BIN, the fixture uses the coracle-server package or the PATH', async (t) => {
  const cwd = mkdtempSync(join(tmpdir(), 'coracle-lookup-'));
  t.after(() => rmSync(cwd, { recursive: true }));
  const source = `
    const { startServer } = await import('${new URL('../dist/cjs/testing.mjs', import.meta.url)}');
    await (await startServer()).stop();`;
  const args = ['--preserve-symlinks', '--input-type=module', '--eval', source];
  const start = (PATH) => promisify(execFile)(process.execPath, args, { cwd, env: { PATH } });
  await assert.rejects(start(cwd), /cannot start coracle/);

  const folder = join(cwd, 'node_modules', `coracle-server-${process.platform}-${process.arch}`);
  mkdirSync(folder, { recursive: true });
  symlinkSync(resolve(process.env.CORACLE_BIN), join(folder, 'coracle'));
  await start(folder);

  const launcher = fileURLToPath(new URL('../../server-packages/npm', import.meta.url));
  symlinkSync(launcher, join(cwd, 'node_modules', 'coracle-server'));
  await start(cwd);
});

test("an undefined url does not send the fixture's client to the default address", (t) => {
  assert.deepEqual(connect(t, { url: undefined }).endpoints, [server.url]);
});

test('the fixture has its own process group, which Ctrl-C does not reach', () => {
  // Signal 0 only checks that the group exists.
  assert.ok(process.kill(-server.pid, 0));
});
