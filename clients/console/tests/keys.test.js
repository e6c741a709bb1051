// What is stored under a key, what was it before, and can it be edited safely?

import assert from 'node:assert/strict';
import { buffer } from 'node:stream/consumers';
import { runShownCommand, tokenWith } from './support/claims.js';
import { inBothModes, path, sees, seesNo, withAuth, withoutAuth } from './support/index.js';
import { answer, changedLines, click, confirm, go } from './support/page.js';

const follow = (page, name) => page.getByRole('table').getByRole('link', { name, exact: true }).click();
const field = (page) => page.getByRole('textbox', { name: 'Value' });

/** Returns an entry with its exact value in `text`. `key` is percent-encoded. */
async function stored(api, key) {
  const entry = await api.get(`/v1/kv?key=${key}&format=json`, { 'Coracle-Values': 'base64' });
  return { ...entry, text: Buffer.from(entry.value_base64, 'base64').toString() };
}

inBothModes('edits one line of a key exactly, and shows the change in its history', async ({ api, open, auth }) => {
  const original = '\ufeff{\r\n  "id": 9007199254740993,\n  "color": "blue"\r\n}\r\n';
  const session = await api.session('web-1');
  const type = 'application/vnd.site+json; v=2';
  const created = await api.put(`/v1/kv/k-edit/web/site?session=${session}`, original, { 'content-type': type });
  const page = await open('#/keys');
  for (const name of ['k-edit/', 'web/', 'site']) await follow(page, name);
  await sees(page, 'k-edit/web/site was created', 'it is deleted when its session ends.', '9007199254740993');

  await click(page, 'Edit');
  const text = await field(page).inputValue();
  await field(page).fill(text.replace('"blue"', 'red'));
  await sees(page, 'This is not valid JSON');
  await field(page).fill(text.replace('blue', 'red'));
  await seesNo(page, 'This is not valid JSON');
  await click(page, 'Review and save');
  const change = ['−  "color": "blue"', '+  "color": "red"'];
  assert.deepEqual(await changedLines(page.getByRole('dialog')), change);
  await confirm(page, 'Save');
  await sees(answer(page), auth ? /was last changed .* ago by \S+\./ : /was last changed .* ago\./);
  const entry = await stored(api, 'k-edit/web/site');
  assert.deepEqual([entry.text, entry.content_type, entry.session], [original.replace('blue', 'red'), type, session]);

  await api.delete(`/v1/sessions/${session}`);
  await sees(page, /was deleted .* when its session ended/, "The cluster's history begins at");
  await follow(page, String(entry.mod_revision));
  await sees(answer(page), 'k-edit/web/site was changed', 'The key has since been deleted.');
  assert.deepEqual(await changedLines(page), change);
  await follow(page, String(created.revision));
  await sees(page.getByRole('region', { name: 'Value' }), '"blue"');
});

inBothModes('keeps a draft when someone else changes or deletes the key', async ({ api, open }) => {
  const session = await api.session('owner');
  await api.put(`/v1/kv/k-race?session=${session}`, 'a\nb\n');
  const page = await open('#/keys/k-race');
  await click(page, 'Edit');
  await field(page).fill('a\nmine\n');
  await click(page, 'Review and save');
  await api.put('/v1/kv/k-race?keep_session=true', 'theirs\nb\n');
  await confirm(page, 'Save');
  await sees(page, 'This key was changed', 'Your draft is kept');
  assert.equal((await stored(api, 'k-race')).text, 'theirs\nb\n');
  assert.deepEqual(await changedLines(page.getByRole('region', { name: 'Their change' })), ['−a', '+theirs']);

  await api.delete('/v1/kv/k-race');
  await sees(page, 'This key was deleted');
  await click(page, 'Review and create');
  await sees(page.getByRole('dialog'), 'no longer attached to a session, so it will not expire');
  await api.put('/v1/kv/k-race', 'again\n');
  await confirm(page, 'Create');
  assert.equal((await stored(api, 'k-race')).text, 'again\n');

  const asked = page.waitForEvent('dialog').then((dialog) => dialog.dismiss());
  await Promise.all([asked, page.getByRole('link', { name: 'Locks' }).click()]);
  await click(page, 'Review and overwrite');
  assert.deepEqual(await changedLines(page.getByRole('dialog')), ['−again', '+a', '+mine']);
  await confirm(page, 'Overwrite');
  assert.equal((await stored(api, 'k-race')).text, 'a\nmine\n');
});

withoutAuth('browses, pages and searches a folder', async ({ api, open }) => {
  const names = Array.from({ length: 104 }, (_, n) => `item-${String(n).padStart(3, '0')}`);
  await Promise.all([...names, 'a/deep/Needle'].map((name) => api.put(`/v1/kv/k-tree/${name}`, 'x'.repeat(2048))));
  const page = await open('#/keys');
  await page.getByLabel('Prefix').fill('k-tree/');
  await page.keyboard.press('Enter');
  await sees(page, 'This page shows 1 folder and 99 keys.', 'item-000 2.0 KiB');
  await page.getByRole('link', { name: 'Next page' }).click();
  await sees(page, 'This page shows 5 keys.', 'item-103');
  await page.getByRole('searchbox').fill('needle');
  await sees(page, '1 key name contains “needle” under k-tree/.', 'a/deep/Needle');
  await api.put('/v1/kv/k-tree/needles', '');
  await sees(answer(page), '2 key names contain');
});

withoutAuth('opens and edits keys that a URL path cannot hold', async ({ api, open }) => {
  const page = await open('#/keys');
  const cases = [
    ['..', ['..']],
    [path`${'/k-odd//../a b+%?#'}`, ['/', 'k-odd/', '/', '../', 'a b+%?#']],
    ['k-odd%FF/%C3%A9%80', ['k-odd\\xff/', 'é\\x80']],
  ];
  for (const [key, links] of cases) {
    await api.put(`/v1/kv?key=${key}`, 'old');
    await go(page, '#/keys');
    for (const name of links) await follow(page, name);
    await click(page, 'Edit');
    await field(page).fill('new');
    await click(page, 'Review and save');
    await confirm(page, 'Save');
    assert.equal((await stored(api, key)).text, 'new');
    assert.deepEqual(await changedLines(page.getByRole('region', { name: 'Last change' })), ['−old', '+new']);
  }
});

withoutAuth('offers a download of a value that it cannot edit', async ({ api, open }) => {
  const page = await open('#/keys');
  const cases = [
    ['k-binary', Buffer.from([0xff, 0, 13, 10, 0x80]), 'This value is binary'],
    ['k-large', Buffer.from('line\n'.repeat(60_000)), 'too large to edit'],
  ];
  for (const [key, value, reason] of cases) {
    await api.put(`/v1/kv/${key}`, value);
    await go(page, `#/keys/${key}`);
    await sees(page, reason);
    assert.equal(await page.getByRole('button', { name: 'Edit' }).count(), 0);
    const [download] = await Promise.all([page.waitForEvent('download'), click(page, 'Download')]);
    assert.ok(value.equals(await buffer(await download.createReadStream())));
  }
});

withAuth('starts a team at its own keys, where it can create one', async ({ api, open }) => {
  const token = await tokenWith(api, 'k-team', 'read,write kv/k-team/*');
  const page = await open('#/keys', { token });
  await sees(answer(page), 'k-team/ has no keys.');
  await runShownCommand(page, { token });
  await sees(answer(page), 'k-team/ has 1 key.');

  await click(page, 'New key');
  await page.getByLabel('Key', { exact: true }).fill('k-team/color');
  await page.getByLabel('Content type').selectOption('application/json');
  await field(page).fill('[1e400]');
  await click(page, 'Review and create');
  await page.getByLabel('Comment').fill('first limits');
  await confirm(page, 'Create');
  await sees(page, 'Nothing was created, because this key exists.');
  await page.getByLabel('Key', { exact: true }).fill('k-team/limits');
  await click(page, 'Review and create');
  assert.equal(await page.getByLabel('Comment').inputValue(), 'first limits');
  await confirm(page, 'Create');
  await sees(answer(page), /k-team\/limits was created .* by \S*k-team/);
  await sees(page.getByRole('table', { name: 'Changes' }), 'Author', 'k-team');
  const { text, content_type: type } = await stored(api, 'k-team/limits');
  assert.deepEqual([text, type, (await stored(api, 'k-team/color')).text], ['[1e400]', 'application/json', 'blue']);

  const reader = await open('#/keys', {
    token: await tokenWith(api, 'k-reader', 'read kv/k-docs/*', 'read kv/k-team/color', 'read kv/k-team/d to k-team/m'),
  });
  await sees(reader, 'You may read these keys.', 'k-docs/');
  await follow(reader, 'from k-team/d up to k-team/m');
  await sees(reader, 'has 1 key.', 'k-team/limits');
  await reader.goBack();
  await follow(reader, 'k-team/color');
  await sees(reader.getByRole('region', { name: 'Value' }), 'blue');
  assert.deepEqual(await reader.locator('main').getByRole('button').allInnerTexts(), ['Versions', 'Download']);
});

withAuth('keeps a draft through an expired sign-in', async ({ api, cluster, open }) => {
  const login = { user: 'k-editor', password: 'correct horse' };
  await api.put('/v1/auth/roles/k-editor', { allow: ['read,write kv/k-expiry'] });
  await api.put('/v1/auth/users/k-editor', { roles: ['k-editor'], password: login.password });
  const { token } = await api.post('/v1/auth/login', login);
  const page = await open('#/keys/k-expiry', { token });
  await click(page, 'Create');
  await field(page).fill('my draft');
  await cluster.api(token).post('/v1/auth/logout');

  await page.getByLabel('User name').fill(login.user);
  await page.getByLabel('Password', { exact: true }).fill(login.password);
  await click(page, 'Sign in');
  await click(page, 'Review and create');
  await confirm(page, 'Create');
  await sees(answer(page), /k-expiry was created .* by user:k-editor/);
  assert.equal((await stored(api, 'k-expiry')).text, 'my draft');
});
