// Using the console without a mouse.

import assert from 'node:assert/strict';
import { path, sees, seesNo, until, withoutAuth } from './support/index.js';

const hasFocus = (locator) => locator.evaluate((element) => element === document.activeElement);

/** Presses Tab until the element has the focus, and checks that the focus is visible. */
async function tabTo(locator) {
  for (let presses = 0; !(await hasFocus(locator)); presses++) {
    assert.ok(presses < 50, `Tab does not reach ${locator}`);
    await locator.page().keyboard.press('Tab');
  }
  assert.notEqual(await locator.evaluate((element) => getComputedStyle(element).outlineStyle), 'none');
}

withoutAuth('a lock can be found and broken with the keyboard alone', async ({ api, open }) => {
  for (const name of ['keyboard-target', 'keyboard-other']) {
    await api.post(`/v1/locks/${name}/acquire?session=${await api.session(name)}&owner=first-holder`);
  }
  const page = await open();
  const { keyboard } = page;
  const main = page.getByRole('main');
  await tabTo(page.getByRole('navigation', { name: 'Sections' }).getByRole('link', { name: 'Locks' }));
  await keyboard.press('Enter');
  await sees(main, 'keyboard-other');
  assert.ok(await hasFocus(main));

  await keyboard.press('/');
  await keyboard.type('keyboard-t');
  await seesNo(main, 'keyboard-other');
  const link = main.getByRole('table').getByRole('link', { name: 'keyboard-target' });
  await tabTo(link);
  // A live update that inserts a row above leaves the focus where it is.
  await api.post(`/v1/locks/keyboard-tab/acquire?session=${await api.session('inserted')}`);
  await sees(main, 'keyboard-tab');
  assert.ok(await hasFocus(link));
  await keyboard.press('Enter');

  const [button, dialog] = [main.getByRole('button', { name: /^Break/ }).first(), page.getByRole('dialog')];
  await sees(page.getByRole('heading', { level: 1 }), 'keyboard-target');
  await tabTo(button);
  await keyboard.press('Enter');
  await sees(dialog, 'keyboard-target');
  await keyboard.press('Escape');
  await until(() => hasFocus(button));
  assert.equal((await api.get('/v1/locks/keyboard-target')).holders.length, 1);

  await keyboard.press('Enter');
  await until(() => hasFocus(dialog.getByRole('textbox')));
  await keyboard.type('stuck since noon');
  await keyboard.press('Enter');
  await sees(main, 'stuck since noon');
  assert.equal((await api.get('/v1/locks?prefix=keyboard-target')).items.length, 0);
});

withoutAuth('the focus stays nearby when a retry removes its button', async ({ api, open }) => {
  for (const value of ['first', 'second']) {
    await api.post('/v1/queues/keyboard-dead/messages', value);
    const [{ receipt }] = (await api.post('/v1/queues/keyboard-dead/receive?visibility=1h')).items;
    await api.post(path`/v1/queues/keyboard-dead/nack?fatal=true&receipt=${receipt}`);
  }
  const page = await open('#/queues/keyboard-dead');
  const letters = page.getByRole('table', { name: 'Dead letters' });
  await letters.getByRole('button', { name: 'Retry' }).first().press('Enter');
  await page.getByRole('dialog').getByRole('button', { name: 'Retry' }).press('Enter');
  await sees(page, 'Retried 1 dead letter.');
  await seesNo(letters, 'first');
  assert.ok(await page.evaluate(() => document.activeElement.closest('main') !== null));
});
