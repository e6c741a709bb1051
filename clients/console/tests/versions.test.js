// Who changed this configuration and why, and how is it rolled back?

import assert from 'node:assert/strict';
import { tokenWith } from './support/claims.js';
import { inBothModes, path, sees, seesNo, withAuth, withoutAuth } from './support/index.js';
import { answer, changedLines, click, confirm, go } from './support/page.js';

const follow = (page, name) => page.getByRole('link', { name, exact: true }).first().click();
const region = (page, name) => page.getByRole('region', { name });
const values = async (api, prefix) => (await api.get(`/v1/kv?prefix=${prefix}`)).items.map((it) => it.value);

inBothModes('shows a bad push to a folder, and rolls it back', async ({ api, open, auth }) => {
  await api.put('/v1/versions/policies?prefix=v-push/&keep=5');
  await api.put('/v1/kv/v-push/db', 'host=a\npool=10\n');
  const then = [
    { op: 'put', key: 'v-push/db', value: 'host=a\npool=0\n' },
    { op: 'put', key: 'v-push/debug', value: 'on' },
  ];
  const bad = await api.post(path`/v1/txn?comment=${'<b>release</b> 7'}`, { then });
  const page = await open('#/keys?prefix=v-push/');
  await click(page, 'Versions');
  await sees(answer(page), 'Each key under v-push/ keeps its last 5 versions.', auth ? / ago by \S+\./ : / ago\./);
  await sees(region(page, 'Kept versions'), '<b>release</b> 7');
  assert.deepEqual(await changedLines(region(page, `Change at revision ${bad.revision}`)), [
    '−pool=10',
    '+pool=0',
    '+on',
  ]);

  await follow(page, 'before this change');
  await api.put(`/v1/kv/v-push/alive?session=${await api.session('web-1')}`, 'yes');
  await sees(page, 'v-push/debug is deleted', 'Keys with a session are left alone: v-push/alive.');
  await click(page, 'Roll back');
  assert.deepEqual(await changedLines(page.getByRole('dialog')), ['−pool=0', '+pool=10', '−on']);
  await page.getByRole('textbox', { name: 'Comment' }).fill('pool too small');
  await confirm(page, 'Roll back');
  await sees(region(page, 'Kept versions'), 'pool too small');
  assert.deepEqual(await values(api, 'v-push/'), ['yes', 'host=a\npool=10\n']);
});

withoutAuth('does not roll back over a change that the user has not seen', async ({ api, open }) => {
  await api.put('/v1/versions/policies?prefix=v-race/&keep=3');
  const first = await api.put('/v1/kv/v-race/k', 'one');
  const page = await open('#/keys/v-race/k');
  await click(page, 'Edit');
  await page.getByRole('textbox', { name: 'Value' }).fill('two');
  await click(page, 'Review and save');
  await page.getByRole('textbox', { name: 'Comment' }).fill('from the editor');
  await confirm(page, 'Save');
  await click(page, 'Versions');
  await sees(region(page, 'Kept versions'), 'from the editor');

  await follow(page, String(first.revision));
  await sees(page, `Change at revision ${first.revision}`);
  await follow(page, 'after this change');
  await click(page, 'Roll back');
  await api.put('/v1/kv/v-race/k', 'three');
  await page.getByLabel('Comment').fill('back to one');
  await confirm(page, 'Roll back');
  await sees(page, 'Nothing was rolled back, because a key has changed since the preview.');
  await click(page, 'Roll back');
  assert.equal(await page.getByLabel('Comment').inputValue(), 'back to one');
  await confirm(page, 'Cancel');
  assert.deepEqual(await values(api, 'v-race/'), ['three']);

  await api.put('/v1/kv/v-race/k', 'four');
  await sees(page, 'There is nothing to compare with');
  await seesNo(page, 'Roll back');
});

withAuth('offers a rollback only to a writer, and names the versioned prefixes', async ({ api, open }) => {
  await api.put('/v1/versions/policies?prefix=v-read/');
  const { revision } = await api.put('/v1/kv/v-read/k', 'one');
  await api.put('/v1/kv/v-read/k', 'two');
  const token = await tokenWith(api, 'v-reader', 'read kv/*');
  const page = await open(`#/keys/v-read/k?versions=true&restore=${revision}`, { token });
  await sees(page, 'A rollback requires the permission to write these keys.');

  await go(page, '#/keys/v-other?versions=true');
  await sees(answer(page), 'v-other is not within a versioned prefix.');
  await follow(page, 'v-read/');
  await sees(answer(page), 'Each key under v-read/ keeps its last 20 versions.');
});

withoutAuth('compares two older versions that are not adjacent', async ({ api, open }) => {
  await api.put('/v1/versions/policies?prefix=v-far/');
  const revisions = [];
  for (const value of ['one', 'two', 'three', 'four'])
    revisions.push((await api.put('/v1/kv/v-far/k', value)).revision);
  const [first, , third] = revisions;
  const page = await open(`#/keys/v-far/k?versions=true&at=${first}`);
  const row = page.getByRole('row').filter({ has: page.getByRole('link', { name: String(third), exact: true }) });
  await follow(row, `Compare with ${first}`);
  assert.deepEqual(await changedLines(region(page, `Change from revision ${first} to ${third}`)), ['−one', '+three']);
});
