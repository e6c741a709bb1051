// Live updates: through failures, in many tabs, and without polling.

import assert from 'node:assert/strict';
import { sees, seesNo, until, withAuth, withoutAuth } from './support/index.js';

const status = (page) => page.locator('header').getByRole('status');

async function follower(cluster) {
  const leader = await cluster.leader();
  return cluster.nodes.find((node) => node !== leader);
}

withAuth('open pages stay live when the leader is killed', async ({ api, cluster, open }) => {
  await api.put('/v1/kv/failover', 'first value');
  const [leader, { url }] = [await cluster.leader(), await follower(cluster)];
  const overview = await open('', { url });
  const key = await overview.context().newPage();
  await key.goto(`${url}/#/keys/failover`);
  await sees(overview, 'You can lose 1 node', 'All 3 voters are healthy');
  await sees(key, 'first value', 'Live');

  await leader.kill();
  await api.put('/v1/kv/failover', 'second value');
  await sees(key, 'second value', 'Live');
  await sees(overview, 'You cannot lose a node', '2 of 3 voters are healthy');
  await sees(overview.getByRole('region', { name: 'Needs attention' }), leader.name);

  await leader.start();
  await sees(overview, 'You can lose 1 node');
});

withoutAuth('a page says that its node is down, and catches up when it returns', async ({ api, cluster, open }) => {
  await api.put('/v1/kv/outage', 'first value');
  const node = await follower(cluster);
  const page = await open('#/keys/outage', { url: node.url });
  await sees(page, 'first value', 'Live');

  await node.kill();
  await sees(status(page), 'Disconnected');
  await sees(page, 'This page may be out of date', 'first value');

  await api.put('/v1/kv/outage', 'second value');
  await node.start();
  await sees(page, 'second value', 'Live');
  await seesNo(page, 'Disconnected', 'out of date');
});

// Over HTTP/1.1, a browser has six connections to a node for all of its tabs.
withAuth('ten visible tabs are all live', async ({ api, cluster, open }) => {
  const keys = Array.from({ length: 10 }, (_, index) => `tab-${index}`);
  const write = (value) => api.post('/v1/txn', { then: keys.map((key) => ({ op: 'put', key, value })) });
  await write('first value');
  const tabs = [await open(`#/keys/${keys[0]}`)];
  for (const key of keys.slice(1)) {
    tabs.push(await tabs[0].context().newPage());
    await tabs.at(-1).goto(`${cluster.url}/#/keys/${key}`);
  }
  for (const tab of tabs) await sees(tab, 'first value', 'Live');

  await write('second value');
  for (const tab of tabs) {
    assert.equal(await tab.evaluate(() => document.visibilityState), 'visible');
    await sees(tab, 'second value');
  }

  // The shared stream outlives the tab that opened it.
  await tabs.shift().close();
  await write('third value');
  for (const tab of tabs) await sees(tab, 'third value');
});

withoutAuth(
  'while nothing changes, a screen sends no requests except its check for problems',
  async ({ cluster, open }) => {
    const page = await open();
    await page.clock.install();
    await page.reload();
    await sees(status(page), 'Live');
    await page.evaluate(() => {
      const send = fetch;
      window.requests = 0;
      window.fetch = (...args) => (window.requests++, send(...args));
    });

    const links = page.getByRole('navigation', { name: 'Sections' }).getByRole('link');
    const addresses = await links.evaluateAll((all) => all.map((link) => link.hash));
    for (const address of addresses) {
      await page.goto(`${cluster.url}/${address}`);
      await page.locator(`[href="${address}"][aria-current]`).first().waitFor();
      const checksForProblems = /locks|semaphores|elections|queues|schedules|services|topics|sessions/.test(address);
      // The first attempts may include a reload that was still due. A screen that polls fails every attempt.
      await until(
        async () => {
          await page.locator('main[aria-busy=false]').waitFor();
          const before = await page.evaluate(() => window.requests);
          for (let step = 0; step < 3; step++) await page.clock.fastForward(checksForProblems ? '00:05' : '10:00');
          return (await page.evaluate(() => window.requests)) === before;
        },
        () => `${address} keeps sending requests`,
      );
    }
    assert.ok(addresses.length >= 10 && (await page.evaluate(() => window.requests)) > 0);
  },
);

withoutAuth('a paused page keeps its data until updates are resumed', async ({ api, cluster, open }) => {
  await api.put('/v1/kv/paused', 'first value');
  const page = await open('#/keys/paused');
  await sees(page, 'first value', 'Live');
  await page.getByRole('button', { name: 'Pause updates' }).click();
  await sees(status(page), 'Paused');

  // Another tab shows when the change has reached the browser.
  const witness = await page.context().newPage();
  await witness.goto(`${cluster.url}/#/keys/paused`);
  await sees(witness, 'first value', 'Live');
  await api.put('/v1/kv/paused', 'second value');
  await sees(witness, 'second value');
  await seesNo(page, 'second value');

  await page.getByRole('button', { name: 'Resume updates' }).click();
  await sees(page, 'second value', 'Live');
});

withoutAuth('a section that could not be fetched says so, and a reload repairs it', async ({ cluster, open }) => {
  const page = await open('#/locks');
  await sees(status(page), 'Live');
  await page.route('**/screens/topics.js', (route) => route.abort(), { times: 1 });
  await page.goto(`${cluster.url}/#/topics`);
  await sees(page, 'could not be fetched');
  await page.getByRole('button', { name: 'Reload' }).click();
  await page.getByRole('heading', { name: 'Topics' }).waitFor();
});
