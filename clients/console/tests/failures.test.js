// What a page shows and sends when the cluster, the network, the worker or the console itself fails.

import assert from 'node:assert/strict';
import { sees, seesNo, startProxy, until, withAuth, withoutAuth } from './support/index.js';
import { answer, click, confirm, go } from './support/page.js';

withAuth("without a quorum, pages show the node's local copy", async ({ api, cluster, open }) => {
  await api.put('/v1/kv/no-quorum', 'last value');
  const page = await open('#/keys/no-quorum');
  await sees(page, 'last value', 'Live');

  await Promise.all(cluster.nodes.slice(1).map((node) => node.kill()));
  await sees(page, 'Disconnected', "This is the node's local copy", 'last value');
  await go(page, '#/overview');
  await sees(answer(page), 'This node has no leader.');
  await go(page, '#/keys/no-quorum');
  await page.reload();
  await sees(page, 'local copy', 'last value');

  await cluster.start();
  await api.put('/v1/kv/no-quorum', 'next value');
  await sees(page, 'next value', 'Live');
  await seesNo(page, 'local copy');
});

withoutAuth('a disconnected Overview does not say that a node can be lost', async ({ t, cluster, open }) => {
  const proxy = await startProxy(t, cluster.url);
  const page = await open('#/overview', { url: proxy.url });
  await sees(page, 'You can lose 1 node.', 'Live');
  proxy.disconnect();
  await sees(answer(page), 'It is unknown whether you can lose a node.', 'The other members are n2 and n3.');
  proxy.reconnect();
  await sees(answer(page), 'You can lose 1 node.');
});

withoutAuth('a page catches up after its shared worker has died', async ({ api, open }) => {
  await api.put('/v1/kv/dead-worker', 'first value');
  const page = await open('#/keys/dead-worker');
  await page.clock.install();
  await page.reload();
  await sees(page, 'first value', 'Live');

  const browser = await page.context().browser().newBrowserCDPSession();
  const workers = async () =>
    (await browser.send('Target.getTargets')).targetInfos.filter((it) => it.type === 'shared_worker');
  const ids = (await workers()).map((it) => it.targetId);
  assert.ok(ids.length > 0);
  // The worker of an earlier page may end by itself meanwhile.
  await Promise.allSettled(ids.map((targetId) => browser.send('Target.closeTarget', { targetId })));
  await until(async () => (await workers()).every((it) => !ids.includes(it.targetId)));

  await api.put('/v1/kv/dead-worker', 'second value');
  await page.clock.fastForward('00:30');
  await sees(page, 'second value', 'Live');
});

withoutAuth('a view that throws is reported, and other pages still work', async ({ open, problems }) => {
  const page = await open('#/keys');
  await page.route('**/v1/history?*', (route) => route.fulfill({ json: { items: [{}] } }));
  await go(page, '#/events');
  await sees(page, 'The console failed to draw this page');
  await until(() => problems(page).length > 0);
  await go(page, '#/sessions');
  await sees(page.getByRole('heading', { level: 1 }), 'Sessions');
  assert.equal(problems(page).splice(0).length, 1);
});

withoutAuth('a result stays unknown, and keeps its key, when the retry is turned away', async ({ api, open }) => {
  await api.put('/v1/queues/unknown-result', {});
  const page = await open('#/queues/unknown-result');
  const keys = [];
  await page.route('**/close', async (route) => {
    keys.push(route.request().headers()['idempotency-key']);
    if (keys.length === 1) return route.fetch().then(() => route.abort());
    if (keys.length > 2) return route.continue();
    const json = { code: 'no_leader', effect: 'none', detail: 'there is no leader' };
    return route.fulfill({ status: 503, contentType: 'application/problem+json', json });
  });
  await click(page, 'Pause');
  for (const reason of ['the node did not respond', 'there is no leader']) {
    await click(page.getByRole('dialog'), 'Pause');
    await sees(page.getByRole('dialog'), `The result is unknown: ${reason}`);
  }
  await confirm(page, 'Pause');
  assert.deepEqual(keys, Array(3).fill(keys[0]));
  await api.delete('/v1/queues/unknown-result');
});
