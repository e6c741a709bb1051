// The console behind an ingress: under a path prefix, and on an origin that is not a secure context.

import assert from 'node:assert/strict';
import { PLAIN_HOST, inBothModes, sees, startProxy } from './support/index.js';

const PREFIX = '/tools/coracle';

inBothModes('updates and actions work under a path prefix over plain HTTP', async ({ t, api, cluster, open }) => {
  await api.post(`/v1/locks/proxied/acquire?session=${await api.session('first')}&owner=first-holder`);
  const proxy = await startProxy(t, cluster.url, { prefix: PREFIX });
  const url = proxy.url.replace('127.0.0.1', PLAIN_HOST);
  const page = await open('#/locks/proxied', { url });
  await sees(page, 'held by first-holder', 'Live');
  // There is no `navigator.clipboard` or `crypto.randomUUID` here.
  assert.equal(await page.evaluate(() => isSecureContext), false);

  await page
    .getByRole('button', { name: /^Break/ })
    .first()
    .click();
  const dialog = page.getByRole('dialog');
  await dialog.getByRole('textbox').fill('stuck');
  await sees(dialog, `${url}/v1/locks/proxied`);
  await dialog.getByRole('button', { name: /Copy/ }).click();
  await dialog.locator('[data-result=Copied]').waitFor();
  await dialog.getByRole('button', { name: /^Break/ }).click();
  await dialog.waitFor({ state: 'detached' });

  // The proxy drops all connections, as an ingress does when it is reloaded.
  proxy.disconnect();
  await sees(page, 'Disconnected');
  await api.post(`/v1/locks/proxied/acquire?session=${await api.session('second')}&owner=second-holder`);
  proxy.reconnect();
  await sees(page, 'held by second-holder', 'Live');

  const links = await page.getByRole('link').evaluateAll((all) => all.map((link) => link.href));
  assert.deepEqual(
    links.filter((link) => !link.startsWith(`${url}/`)),
    [],
  );
  assert.deepEqual(
    proxy.requests.map((request) => request.url).filter((target) => !target.startsWith(`${PREFIX}/`)),
    [],
  );
});
