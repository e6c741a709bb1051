// The Events screen is a filtered live feed, and the timeline of one object.

import assert from 'node:assert/strict';
import { inBothModes, path, sees, seesNo, textOf, withoutAuth } from './support/index.js';

inBothModes("shows one object's timeline, newest first, with reason and author", async ({ api, open, auth }) => {
  const session = await api.session('ci-7');
  for (const lock of ['migrate', 'migrate-eu']) await api.post(path`/v1/locks/${lock}/acquire?session=${session}`);
  const page = await open('#/events?family=locks&name=migrate');
  await sees(page, 'Timeline of migrate', 'acquired ci-7');

  await api.delete(path`/v1/locks/migrate?reason=${'the runner hangs'}`);
  await api.delete(`/v1/sessions/${session}`);
  const rows = page.locator('tbody tr');
  await sees(rows.first(), 'broken', 'ci-7', 'the runner hangs');
  assert.equal(await rows.count(), 2, 'the events of migrate-eu are not included');
  assert.equal(/token:\S+/.test(await textOf(rows.first())), auth, 'the author is known with authentication');
  await sees(page, "The cluster's history begins at");
});

withoutAuth('starts the timeline at a time', async ({ api, open }) => {
  await api.put('/v1/kv/until/key', 'x');
  const page = await open('#/events?family=kv&prefix=until/');
  await sees(page, 'The latest change was to the key until/key');
  await page.getByLabel('Until').fill('2001-01-01 03:12');
  await sees(page, 'No recent event matches.');
  await page.getByLabel('Until').fill('2100-01-01 03:12');
  await sees(page, 'This page starts with a change to the key until/key');
  await page.getByLabel('Until').fill('2100-02-30 03:12');
  await sees(page, 'This filter is not valid.');
});

withoutAuth('filters the live feed, and pages back through it', async ({ api, open }) => {
  const page = await open('#/events');
  await page.getByLabel('Resource type').selectOption('kv');
  await page.getByLabel('Name starts with').fill('feed/');
  await sees(page, 'No recent event matches.');

  await api.put('/v1/kv/feed/oldest', 'x');
  await sees(page, 'The latest change was to the key feed/oldest');
  await Promise.all(Array.from({ length: 99 }, (_, index) => api.put(`/v1/kv/feed/${index}`, 'x')));
  await api.put('/v1/kv/feed/newest', 'x');
  await api.put('/v1/kv/not-in-the-feed', 'x');
  await sees(page, 'The latest change was to the key feed/newest');
  await seesNo(page, 'feed/oldest', 'not-in-the-feed');
  await page.getByRole('link', { name: 'Older events' }).click();
  await sees(page, 'This page starts with a change to the key feed/oldest');
});
