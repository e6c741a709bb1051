// Serves the client and a node from one origin, and reports the result of each case that the page runs.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { forward, serve } from '../test/setup.js';

const FLAGS = [
  '--headless',
  // Chromium's sandbox does not start as root.
  ...(process.getuid?.() === 0 ? ['--no-sandbox'] : []),
  '--disable-gpu',
  '--disable-quic',
  '--no-first-run',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
  '--no-proxy-server',
  '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1',
];

const PAGE = `<!doctype html>
<script type="importmap">{"imports": {"coracle-client": "/dist/index.js", "#platform": "/dist/platform/web.js"}}</script>
<script type="module">
  const results = await import('/browser/cases.js').then(({ runAll }) => runAll(), (error) => ({ loading: String(error) }));
  await fetch('/results', { method: 'POST', body: JSON.stringify(results) });
</script>`;

async function launch(t, url) {
  const profile = await mkdtemp(join(tmpdir(), 'coracle-chromium-'));
  const args = [...FLAGS, `--user-data-dir=${profile}`, url];
  const browser = spawn(process.env.CORACLE_CHROMIUM ?? 'chromium', args, { stdio: 'ignore' });
  const exited = once(browser, 'exit');
  t.after(async () => {
    browser.kill();
    await exited.catch(() => undefined);
    await rm(profile, { recursive: true, maxRetries: 10 });
  });
  assert.fail(`Chromium has ended early: ${await exited}`);
}

test('the client works in Chromium', async (t) => {
  const { promise: reported, resolve: report } = Promise.withResolvers();
  const url = await serve(t, async (request, response) => {
    if (request.url.startsWith('/coracle/')) {
      request.url = request.url.slice('/coracle'.length);
      await forward(t, request, response);
    } else if (/^\/(dist|browser)\/[\w/-]+\.js$/.test(request.url)) {
      const source = await readFile(new URL(`..${request.url}`, import.meta.url));
      response.writeHead(200, { 'content-type': 'text/javascript' }).end(source);
    } else if (request.url === '/results') {
      report(JSON.parse(Buffer.concat(await request.toArray())));
      response.end();
    } else {
      response.writeHead(request.url === '/app/' ? 200 : 404, { 'content-type': 'text/html' }).end(PAGE);
    }
  });
  const results = await Promise.race([reported, launch(t, `${url}/app/`)]);
  for (const [name, result] of Object.entries(results)) await t.test(name, () => assert.equal(result, 'ok'));
});
