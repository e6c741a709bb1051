// The Services screens: which instances are healthy, and why one is not picked. The page's verdicts are compared with
// the server's picks.

import assert from 'node:assert/strict';
import { runShownCommand, tokenWith } from './support/claims.js';
import { inBothModes, sees, seesNo, startCluster, withAuth, withoutAuth } from './support/index.js';
import { answer, click, confirm } from './support/page.js';

const rows = (page) => page.getByRole('table', { name: 'Instances' }).locator('tbody tr');
const row = (page, id) => rows(page).filter({ has: page.getByRole('link', { name: id, exact: true }) });

function register(api, service, id, fields) {
  return api.put(`/v1/services/${service}/instances/${id}?permanent=true`, {
    address: '10.0.0.1',
    port: 80,
    ...fields,
  });
}

async function eject(api, service, id) {
  for (let i = 0; i < 2; i++) await api.post(`/v1/services/${service}/instances/${id}/report?result=error`);
}

async function assertAgreesWithPicks(page, api, service) {
  const shown = await rows(page).filter({ hasNotText: 'not picked' }).getByRole('link').allTextContents();
  const { items } = await api.get(`/v1/services/${service}/pick?n=100`);
  assert.deepEqual(shown.sort(), items.map((it) => it.id).sort());
}

inBothModes('gives the reason why each instance is not picked, and drains one', async ({ api, open }) => {
  await api.put('/v1/services/shop', { eject_for: '1h', deregister_after: '1h' });
  await api.put('/v1/services/shop/instances/expired?ttl=1s', { address: '10.0.0.1' });
  const instances = {
    large: { weight: 300 },
    small: { status: 'warning' },
    unweighted: { weight: 0 },
    booting: { status: 'starting' },
    sick: { status: 'critical' },
    parked: { status: 'maintenance' },
    flaky: {},
  };
  await Promise.all(Object.entries(instances).map(([id, fields]) => register(api, 'shop', id, fields)));
  await eject(api, 'shop', 'flaky');

  const page = await open('#/services?contains=shop');
  await sees(answer(page), 'shop has 3 of 8 instances healthy.');
  await answer(page).getByRole('link', { name: 'shop' }).click();
  await sees(row(page, 'expired'), /not picked: its TTL expired .* ago, and it will be removed in/);
  await sees(row(page, 'unweighted'), 'passing not picked: its weight is 0');
  await sees(row(page, 'booting'), 'not picked: it reports the status starting');
  await sees(row(page, 'sick'), 'not picked: it reports the status critical');
  await sees(row(page, 'parked'), 'not picked: it is in maintenance');
  await sees(row(page, 'flaky'), 'ejected not picked: callers reported errors');
  await sees(row(page, 'small'), 'picked less: its weight is below the median of 300', '25 %');
  await sees(row(page, 'large'), '75 %');
  await assertAgreesWithPicks(page, api, 'shop');

  await click(page, 'Drain large');
  await sees(page.getByRole('dialog'), '/v1/services/shop/instances/large/drain?generation=');
  await confirm(page, 'Drain instance');
  await sees(page, 'You drained large.');
  await sees(row(page, 'small'), '100 %');
  await assertAgreesWithPicks(page, api, 'shop');
});

inBothModes('takes an instance out of rotation, puts it back and changes its weight', async ({ api, open }) => {
  await Promise.all(['a', 'b'].map((id) => register(api, 'rotating', id)));
  const page = await open('#/services/rotating');
  const dialog = page.getByRole('dialog');

  await click(page, 'Disable a');
  await dialog.getByLabel('Reason').fill('<new> disk');
  await confirm(page, 'Disable instance');
  await api.post('/v1/services/rotating/instances/a/renew?status=warning&weight=50');
  await sees(row(page, 'a'), 'not picked: it is in maintenance (<new> disk)');
  await assertAgreesWithPicks(page, api, 'rotating');

  await click(page, 'Enable a');
  await confirm(page, 'Enable instance');
  await click(page, 'Change the weight of a');
  await dialog.getByLabel('Weight').fill('300');
  await confirm(page, 'Change weight');
  await sees(row(page, 'a'), 'warning', '75 %');

  await click(page, 'Change the weight of a');
  await dialog.getByLabel('Weight').fill('');
  await confirm(page, 'Change weight');
  await sees(row(page, 'a'), '33.3 %');
});

withoutAuth('explains draining, slow start and both kinds of degraded service', async ({ api, open }) => {
  const report = (id, status) => api.post(`/v1/services/frail/instances/${id}/renew?status=${status}`);
  await api.put('/v1/services/frail', { slow_start: '24h', eject_for: '1h' });
  await Promise.all(['a', 'b', 'c', 'd'].map((id) => register(api, 'frail', id)));
  await api.post('/v1/services/frail/instances/d/drain?deadline=1h');
  const page = await open('#/services/frail');
  await sees(answer(page), /3 of 4 instances healthy\. d is not picked: it is draining, and it will be removed in/);
  // Slow start changes nothing between instances that came up together.
  await seesNo(rows(page), 'picked less');

  await eject(api, 'frail', 'a');
  await Promise.all([report('b', 'critical'), report('c', 'critical')]);
  await sees(page, 'no instance is healthy, so ejected instances are picked too');
  await sees(row(page, 'a'), 'picked although unhealthy');
  await assertAgreesWithPicks(page, api, 'frail');

  await api.put('/v1/services/frail', { protect: 0.5, slow_start: '24h', eject_for: '1h' });
  await sees(page, 'fewer than 50 % of the instances are healthy');
  await sees(row(page, 'b'), 'picked although unhealthy: it reports the status critical');
  await assertAgreesWithPicks(page, api, 'frail');

  await report('c', 'passing');
  await sees(row(page, 'c'), 'picked less: it is in slow start, at about 10 % of its share');
});

withoutAuth('shows why a health check fails, and that protect skips an unverified instance', async ({ api, open }) => {
  await api.put('/v1/services/checked', { protect: 1 });
  await register(api, 'checked', 'new', { status: 'critical', note: 'connection refused', unverified: true });
  await register(api, 'checked', 'old', { status: 'critical', note: '<b>HTTP 503</b>' });
  await register(api, 'checked', 'slow', { status: 'warning', note: 'HTTP 429' });
  const page = await open('#/services/checked');
  await sees(row(page, 'new'), 'not picked: its health check has not succeeded yet (connection refused)');
  await sees(row(page, 'old'), 'picked although unhealthy: it reports the status critical (<b>HTTP 503</b>)');
  await assertAgreesWithPicks(page, api, 'checked');
  await row(page, 'slow').getByRole('link').click();
  await sees(page, 'slow is picked.', 'HTTP 429');
});

withoutAuth('does not drain an instance that registered again', async ({ api, open, cluster }) => {
  const page = await open('#/services/fresh');
  await sees(answer(page), 'fresh has no instances.');
  const { session } = await runShownCommand(page, cluster);
  await page.getByRole('table', { name: 'Instances' }).getByRole('link', { name: 'web-1' }).click();
  await sees(page, 'web-1 is picked.', '10.0.0.7:8080');
  await click(page, 'Drain web-1');
  await sees(page.getByRole('dialog'), 'This is the only instance that is picked.');
  await register(api, 'fresh', 'web-1');
  await confirm(page, 'Drain instance');
  await sees(page, 'Nothing was drained, because web-1 registered again');
  assert.equal((await api.get('/v1/services/fresh/instances/web-1')).status, 'passing');
  await api.request('DELETE', `/v1/sessions/${session}`);
});

withoutAuth('shows the DNS name of a service if the node serves DNS', async ({ t, api, open }) => {
  const withDns = await startCluster({ size: 1, flags: ['--dns-listen', '127.0.0.1:0'] });
  t.after(() => withDns.stop());
  for (const each of [api, withDns.api()]) await register(each, 'named', 'a');
  await sees(await open('#/services/named', { url: withDns.url }), 'DNS name', 'named.service.coracle');
  const plain = await open('#/services/named');
  await sees(plain, 'named has 1 of 1 instance healthy.');
  await seesNo(plain, 'DNS name');
});

withAuth('shows a large service in parts, and offers a reader no drain', async ({ api, open }) => {
  const ids = Array.from({ length: 120 }, (_, index) => `i${1000 + index}`);
  await Promise.all(ids.map((id) => register(api, 'fleet', id, id === 'i1119' && { status: 'critical' })));
  const page = await open('#/services/fleet', { token: await tokenWith(api, 'fleet-viewer', 'read services/fleet') });
  await sees(page, 'fleet has 119 of 120 instances healthy.', 'Showing 100 of 120 instances.');
  await sees(rows(page).first(), 'i1119 critical');
  await seesNo(page, 'Drain');
  await page.getByText('Show more instances').click();
  await sees(rows(page).last(), 'i1118');
  await page.getByRole('searchbox').fill('i1007');
  await sees(page, 'All (1)');
  await sees(rows(page), /^i1007 passing .* 0\.8 %$/);
});

withoutAuth('lists each instance with its tags', async ({ api, open }) => {
  await register(api, 'tagged', 'a', { tags: ['canary', 'v2'] });
  await register(api, 'tagged', 'b');

  const page = await open('#/services/tagged');
  await sees(row(page, 'a'), 'canary v2');
  await seesNo(row(page, 'b'), 'canary');
});

inBothModes('lists the override of an instance that is gone, and ends it', async ({ api, open }) => {
  await register(api, 'kept', 'canary');
  await api.put('/v1/services/kept/instances/canary/maintenance?note=errors');
  await api.put('/v1/services/kept/instances/canary/weight?weight=7');
  await api.delete('/v1/services/kept/instances/canary?keep_overrides=true');
  await api.post('/v1/attention/dismiss?family=services&name=kept');

  const page = await open('#/services?contains=kept');
  await sees(answer(page), 'kept has no instances.');
  await sees(page.getByRole('table', { name: 'Services' }), 'no instances');
  await answer(page).getByRole('link').click();
  const overrides = page.getByRole('table', { name: 'Kept overrides' });
  await overrides.getByRole('link', { name: 'canary' }).click();
  await sees(answer(page), 'This instance is not registered.');
  await sees(overrides, 'canary yes errors 7');

  await click(page, 'Enable canary');
  await confirm(page, 'End override');
  await sees(page, 'You ended the kept maintenance of canary.');
  await seesNo(overrides, 'errors');
  await click(page, 'Reset weight canary');
  await confirm(page, 'End override');
  await seesNo(page, 'Kept overrides');
});
