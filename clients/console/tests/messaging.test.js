// Sending, publishing, seeking and releasing from the console.

import assert from 'node:assert/strict';
import { claim, tokenWith } from './support/claims.js';
import { sees, seesNo, withAuth, withoutAuth } from './support/index.js';
import { answer, click, confirm, go } from './support/page.js';

const TEXT = ` <img src=x onerror=alert(1)> 'ü' $(id)\n\tsecond line\n`;
const dialog = (page) => page.getByRole('dialog');
const fill = (page, name, text) => dialog(page).getByRole('textbox', { name }).fill(text);
const choose = (page, label) => dialog(page).getByRole('combobox').selectOption({ label });

/** Confirms the dialog, and drops the response after the server has applied the request. */
async function loseResponse(page, label) {
  await page.route('**/v1/**', (route) =>
    route.request().method() === 'POST' ? route.fetch().then(() => route.abort()) : route.continue(),
  );
  await click(dialog(page), label);
  await sees(dialog(page), 'The result is unknown');
  await page.unrouteAll({ behavior: 'wait' });
}

for (const [family, label, option, result] of [
  ['queues', 'Send', 'Group', 'Sent message'],
  ['topics', 'Publish', 'Key', 'Published message'],
]) {
  withoutAuth(`${label} adds the exact text once, after a double click or a lost response`, async ({ api, open }) => {
    const stored = async () =>
      (await api.get(`/v1/${family}/composed/messages${family === 'topics' ? '?after=0' : ''}`)).items;
    const page = await open(`#/${family}/composed`);
    await click(page, `${label} message`);
    await fill(page, 'Value', TEXT);
    await fill(page, option, 'a&b ü');
    await fill(page, 'Headers', 'trace-id: a: b\n');
    await dialog(page).getByRole('button', { name: label }).dblclick();
    await sees(page, result, '<img src=x');
    assert.deepEqual(
      (await stored()).map((it) => [it.value, it.group ?? it.key, it.headers]),
      [[TEXT, 'a&b ü', { 'trace-id': 'a: b' }]],
    );

    await click(page, `${label} message`);
    await fill(page, 'Value', 'second');
    await loseResponse(page, label);
    assert.equal(await dialog(page).locator(':read-write, select:enabled').count(), 0);
    await confirm(page, label);
    assert.equal((await stored()).length, 2);
    await api.delete(`/v1/${family}/composed`);
  });
}

withoutAuth('a mistake keeps the draft, and a duplicate is reported', async ({ api, open }) => {
  await api.put('/v1/queues/drafts', { kind: 'priority' });
  const page = await open('#/queues/drafts');
  await click(page, 'Send message');
  await choose(page, 'JSON');
  await fill(page, 'Priority', '7');
  await fill(page, 'Deduplication ID', 'once');
  for (const [field, wrong, error, right] of [
    ['Value', '{', 'not JSON', '{"id":9007199254740993}'],
    ['Headers', 'name: 日本', 'in ASCII', ''],
    ['Headers', 'a: 1\nA: 2', 'same name', ''],
    ['Delay', 'soon', 'rejected', '1h'],
  ]) {
    await fill(page, field, wrong);
    await click(dialog(page), 'Send');
    await sees(dialog(page).getByRole('alert'), error);
    await fill(page, field, right);
  }
  await confirm(page, 'Send');
  await sees(page, 'Delayed (1)', '9007199254740993');
  assert.equal((await api.get('/v1/queues/drafts/messages')).items[0].priority, 7);

  await click(page, 'Send message');
  await fill(page, 'Deduplication ID', 'once');
  await confirm(page, 'Send');
  await sees(page, 'Nothing was added, because it is a duplicate');
  await api.delete('/v1/queues/drafts');
});

withAuth('seeks a subscription to each kind of position', async ({ api, open }) => {
  await api.put('/v1/topics/replayed/subscriptions/mail', {});
  for (const value of 'abcd') await api.post('/v1/topics/replayed/messages', value);
  const [{ time }] = (await api.get('/v1/topics/replayed/messages?after=0')).items;
  const token = await tokenWith(api, 'seeker', 'read topics/replayed', 'configure subscriptions/replayed/mail');
  const page = await open('#/topics/replayed', { token });
  await page.getByRole('link', { name: 'mail' }).click();

  for (const [position, lag, text] of [
    ['The newest message', 1],
    ['A time', 4, time.slice(0, 19)],
    ['A sequence number', 3, '2'],
    ['The oldest retained message', 4],
    ['The end, skipping all messages', 0],
  ]) {
    await click(page, 'Seek');
    await sees(dialog(page), 'skipped, even if they were never processed');
    await choose(page, position);
    if (text) await dialog(page).getByRole('textbox').fill(text);
    await confirm(page, 'Seek');
    await sees(page, `Its lag was then ${lag}.`, `Lag ${lag}`);
  }
});

withoutAuth('releases only the generation that was shown, and only once', async ({ api, open }) => {
  const queue = '/v1/queues/fan-in';
  const { filling } = await api.put(queue, { kind: 'barrier', barrier: { contains: ['north', 'south'] } });
  const first = filling.generation;
  const page = await open('#/queues/fan-in');
  await click(page, 'Send message');
  await fill(page, 'Item ID', 'north');
  await sees(dialog(page), `id=north&generation=${first}`);
  await confirm(page, 'Send');

  await click(page, 'Release now');
  await sees(dialog(page), 'missing: south', 'cannot be undone');
  for (const id of ['south', 'north']) await api.post(`${queue}/messages?id=${id}`, 'x');
  await click(dialog(page), 'Release');
  await sees(dialog(page), `Nothing was sent. Generation ${first} has ended`);
  await confirm(page, 'Cancel');

  await sees(page, `collecting generation ${first + 1}: 1 of 2`);
  await click(page, 'Release now');
  await loseResponse(page, 'Release');
  await api.post(`${queue}/messages?id=north`, 'x');
  await confirm(page, 'Release');
  await sees(page, `Released generation ${first + 1} with 1 item.`);
  assert.equal((await api.get(queue)).filling.generation, first + 2);
  await api.delete(queue);
});

withAuth('offers each action only with its permissions, and asks for the token of a guard', async ({ api, open }) => {
  await api.put('/v1/queues/offered', { kind: 'barrier', barrier: { size: 2, guard: 'locks/offered' } });
  await api.post('/v1/queues/offered/messages', 'x');
  await api.put('/v1/topics/offered/subscriptions/plain', {});
  await api.put('/v1/topics/offered/subscriptions/forwards', { forward_to: 'offered-jobs' });

  const reader = await open('#/nowhere', {
    token: await tokenWith(api, 'onlooker', 'read *', 'configure subscriptions/offered/forwards'),
  });
  for (const [address, text] of [
    ['queues/offered', 'collecting'],
    ['topics/offered', 'No subscription'],
    ['topics/offered/subscriptions/plain', 'plain'],
    ['topics/offered/subscriptions/forwards', 'forwards'],
  ]) {
    await go(reader, `#/${address}`);
    await sees(answer(reader), text);
    await seesNo(reader.locator('.heading'), /Send|Release|Publish|Seek/);
  }

  const { token } = await claim(api, 'locks/offered', await api.session('coordinator'));
  const writer = await open('#/queues/offered', {
    token: await tokenWith(api, 'releaser', 'read,write queues/offered'),
  });
  await click(writer, 'Release now');
  await fill(writer, 'Fencing token', String(token));
  await confirm(writer, 'Release');
  await sees(writer, /Released generation \d+/);
  await api.delete('/v1/queues/offered');
});
