// Why does my job not run?

import assert from 'node:assert/strict';
import { runShownCommand, tokenWith } from './support/claims.js';
import { inBothModes, path, sees, seesNo, withAuth, withoutAuth } from './support/index.js';
import { answer, click, confirm, go } from './support/page.js';

/** Returns the operations on one queue, each of which returns the API's result. */
function queueAt(api, name) {
  const base = path`/v1/queues/${name}`;
  const send = async (body, query = '') => (await api.post(`${base}/messages?${query}`, body)).id;
  const receive = async (query = '') => (await api.post(`${base}/receive?visibility=1h&${query}`)).items[0];
  const settle = (verb, { receipt }, query = '') => api.post(`${base}/${verb}${path`?receipt=${receipt}`}&${query}`);
  return {
    send,
    receive,
    settle,
    configure: (config = {}) => api.put(base, config),
    read: () => api.get(base),
    values: async (query = '') => (await api.get(`${base}/messages?${query}`)).items.map((item) => item.value),
    /** Makes a dead letter, and returns its original ID. The queue must have no ready message. */
    async kill(body, reason) {
      const id = await send(body);
      await settle('nack', await receive(), path`fatal=true&reason=${reason}`);
      return id;
    },
  };
}

inBothModes('follows a job from a queue without consumers to its acknowledgement', async ({ api, open, auth }) => {
  const queue = queueAt(api, 'q-life');
  await queue.configure();
  const [first, second] = [await queue.send('one', 'group=ann'), await queue.send('two', 'group=ann')];
  const page = await open('#/queues?contains=q-life');
  await sees(answer(page), 'q-life has 1 message ready, but no consumer is waiting or working.');
  await answer(page).getByRole('link', { name: 'q-life' }).click();

  await click(page, 'Pause');
  await confirm(page, 'Pause');
  await sees(answer(page), 'q-life is paused with 2 messages');
  assert.equal(await queue.receive(), undefined);
  await page.getByRole('link', { name: first, exact: true }).click();
  await sees(answer(page), 'This message is ready, but the queue is paused. It is next.');
  await page.goBack();
  await click(page, 'Resume');
  await confirm(page, 'Resume');

  const delivery = await queue.receive('owner=worker-3');
  await page.getByRole('link', { name: second, exact: true }).click();
  await sees(answer(page), `waits behind ${first} in the group ann. That message has been in flight with worker-3 for`);
  await answer(page).getByRole('link', { name: first, exact: true }).click();
  await sees(answer(page), 'This message has been in flight with worker-3', 'The delivery times out in');
  await queue.settle('ack', delivery);
  await sees(
    answer(page),
    auth ? /was acknowledged .* ago by \S+\./ : /was acknowledged .* ago\./,
    'last delivered to worker-3',
  );
  await go(page, '#/queues/q-life');
  await sees(page, /Sent 2 · [\d.]+\/s Acknowledged 1 · [\d.]+\/s/);
});

inBothModes('finds dead letters, and retries one, some and all', async ({ api, open }) => {
  const queue = queueAt(api, 'q-dead');
  const ids = [];
  for (const to of ['ann', 'bob', 'cy', 'dee', 'eve', 'fay'])
    ids.push(await queue.kill(`dear ${to}`, `no address for ${to}`));

  // The queue was never configured, so it no longer exists.
  const page = await open(`#/queues/q-dead/${ids[0]}`);
  await sees(answer(page), /became a dead letter .* ago, after 1 delivery: “no address for ann”/);
  await click(page, 'Retry');
  await confirm(page, 'Retry');
  await sees(page, 'Retried 1 dead letter.', 'It has since left the dead-letter queue.');
  assert.deepEqual(await queue.values(), ['dear ann']);

  await go(page, '#/queues/q-dead');
  await sees(answer(page), 'It has 5 dead letters.');
  const letters = page.getByRole('table', { name: 'Dead letters' });
  const row = (text) => letters.getByRole('row').filter({ hasText: text });
  for (const text of ['dear bob', 'dear cy', 'dear fay']) await row(text).getByRole('checkbox').check();
  await click(page, 'Retry selected');
  const { items } = await api.get(`/v1/queues/q-dead/messages?state=dead&id=${ids[5]}`);
  await api.delete(`/v1/queues/q-dead.dead/messages/${items[0].id}`);
  await confirm(page, 'Retry');
  await sees(page, `Retried 2 dead letters. Skipped 1: ${items[0].id} is no longer in the dead-letter queue.`);
  assert.deepEqual(await queue.values('state=dead'), ['dear dee', 'dear eve']);

  await page.getByLabel('Search text').fill('FOR EVE');
  await seesNo(letters, 'dear dee');
  await sees(letters, 'dear eve', ids[4]);
  await click(page, 'Retry all');
  await sees(page.getByRole('dialog'), 'Retry 1 dead letter of q-dead?');
  await confirm(page, 'Retry');
  await sees(page, 'Retried 1 dead letter.');
  assert.deepEqual(await queue.values(), ['dear ann', 'dear bob', 'dear cy', 'dear eve']);
});

withoutAuth('explains delays, a single active consumer and barriers', async ({ api, open }) => {
  const slow = queueAt(api, 'q-slow');
  await slow.configure({ retry: { min: '1h', max: '1h' } });
  const [failing, behind] = [await slow.send('a', 'group=g'), await slow.send('b', 'group=g')];
  await slow.settle('nack', await slow.receive(), 'reason=smtp+down');
  const page = await open(`#/queues/q-slow/${behind}`);
  await sees(answer(page), `waits behind ${failing}`, /is delayed until .* after 1 failed delivery: “smtp down”/);

  const single = queueAt(api, 'q-single');
  await single.configure({ single_active: true });
  await single.send('a');
  const waiting = await single.send('b');
  const delivery = await single.receive(`session=${await api.session('primary')}`);
  await go(page, `#/queues/q-single/${waiting}`);
  await sees(answer(page), 'only the single active consumer, primary, may receive, and it is busy with 1 message');
  await single.settle('ack', delivery);
  await sees(answer(page), 'primary, may receive, and it is not receiving');

  const barrier = queueAt(api, 'q-barrier');
  const regions = ['north', 'east', 'west', 'center', 'south'];
  await barrier.configure({ kind: 'barrier', barrier: { contains: regions, strict: true } });
  const items = [];
  for (const region of regions.slice(0, 4)) items.push(await barrier.send('1', `id=${region}`));
  await go(page, '#/queues?contains=q-barrier');
  await sees(page.getByRole('table'), '4 of 5, missing: south');
  await go(page, `#/queues/q-barrier/${items[1]}`);
  await sees(answer(page), /is held until the release of generation \d+: 4 of 5, missing: south\./);
  await barrier.send('1', 'id=south');
  await barrier.receive();
  await sees(answer(page), 'the barrier is strict, and an earlier item is still in flight');
  for (const region of regions) items.push(await barrier.send('2', `id=${region}`));
  await go(page, `#/queues/q-barrier/${items.at(-1)}`);
  await sees(answer(page), /was released with generation \d+, but waits for generation \d+, which has 5 items left/);
});

withoutAuth('searches, pages and deletes messages', async ({ api, open }) => {
  const queue = queueAt(api, 'q-many');
  const items = Array.from({ length: 60 }, (_, n) => ({ value: `job <${n}>`, group: n < 57 ? undefined : 'late' }));
  const sent = await api.post('/v1/queues/q-many/messages?batch=true', { items });
  const page = await open('#/queues/q-many');
  const table = page.getByRole('table', { name: 'Messages' });
  await page.getByRole('link', { name: 'Next page' }).click();
  await sees(table, 'job <50>', 'job <59>');
  await click(table.getByRole('row').filter({ hasText: 'job <55>' }), 'Delete');
  await confirm(page, 'Delete');
  await sees(page, 'Deleted 1 message.', 'job <0>');

  await page.getByLabel('Group').fill('late');
  await seesNo(table, 'job <0>');
  await page.getByRole('link', { name: 'Blocked (2)' }).click();
  await seesNo(table, 'job <57>');
  await page.getByLabel('Select all shown').check();
  await click(page, 'Delete selected');
  await confirm(page, 'Delete');
  await sees(page, 'Deleted 2 messages.');
  assert.deepEqual(await queue.values('group=late'), ['job <57>']);

  await go(page, `#/queues/q-many?id=${sent.items[7].id}`);
  await sees(table, 'job <7>');
  await seesNo(table, 'job <8>');
  await page.locator('.hint').getByRole('link', { name: sent.items[7].id, exact: true }).click();
  await sees(answer(page), '7 messages are ahead of it.');
  await click(page, 'Delete');
  await confirm(page, 'Delete');
  await sees(answer(page), 'This message was deleted');
  assert.equal((await queue.read()).length, 56);
});

withoutAuth('retries from a shared dead-letter queue with a name of its own', async ({ api, open }) => {
  const queues = ['q-left', 'q-right'].map((name) => queueAt(api, name));
  for (const [index, queue] of queues.entries()) {
    await queue.configure({ dead_letter: 'q-failed' });
    await queue.kill(`job ${index}`, 'broken');
  }
  const page = await open('#/queues/q-failed');
  await page.getByLabel('Select all shown').check();
  await click(page, 'Retry selected');
  await confirm(page, 'Retry');
  await sees(page, 'Retried 2 dead letters.');
  assert.deepEqual(await Promise.all(queues.map((queue) => queue.values())), [['job 0'], ['job 1']]);
});

withAuth('offers a team a command that works, and only the actions that it may perform', async ({ api, open }) => {
  const token = await tokenWith(api, 'q-team', 'read,write queues/q-team.*');
  const page = await open('#/queues', { token });
  await sees(answer(page), 'There are no queues.');
  await runShownCommand(page, { token });
  await page.getByRole('table').getByRole('link', { name: 'q-team.mail' }).click();
  await sees(page.getByRole('table', { name: 'Messages' }), 'hello');
  assert.deepEqual(await page.locator('main').getByRole('button').allInnerTexts(), ['Send message']);
});

withoutAuth('lists the busy consumers, and shows every column of a wide table', async ({ api, open }) => {
  const queue = queueAt(api, 'q-wide');
  await queue.configure({ kind: 'priority' });
  const worker = 'billing-worker.py@payments-6d5f8b7c9d-x2x7k/4711';
  for (const group of ['a', 'a', 'b']) await queue.send('job', `group=customer-7f3e9c1a-5b2d-4e8f-9a6c-${group}`);
  await queue.settle('nack', await queue.receive(), path`delay=0s&reason=${'connection refused '.repeat(9)}`);
  await queue.receive(path`max=2&owner=${worker}`);
  await queue.send('large '.repeat(999), 'delay=1h&priority=9');
  await queue.send('next', 'group=customer-7f3e9c1a-5b2d-4e8f-9a6c-a');

  const page = await open('#/queues/q-wide', { width: 1360 });
  await sees(page.getByRole('table', { name: 'Busy consumers' }).locator('tbody'), worker, / 2$/);

  const table = await page.locator('.table', { has: page.getByRole('table', { name: 'Messages' }) }).boundingBox();
  const button = await page.getByRole('button', { name: 'Delete', exact: true }).first().boundingBox();
  assert.ok(button.x + button.width <= table.x + table.width);
  const ageCell = await page.locator('[data-label=Age]').first().boundingBox();
  const actionsCell = await page.locator('[data-label=Actions]').first().boundingBox();
  assert.ok(ageCell.x + ageCell.width <= actionsCell.x + 1);
  await api.delete('/v1/queues/q-wide');
});

withoutAuth('deletes the selected messages that still exist, and says so in view', async ({ api, open }) => {
  const items = Array.from({ length: 45 }, (_, n) => ({ value: `job <${n}>` }));
  const sent = await api.post('/v1/queues/q-scrolled/messages?batch=true', { items });
  const page = await open('#/queues/q-scrolled', { height: 400 });
  for (const { id } of sent.items.slice(0, 3)) await page.getByLabel(`Select ${id}`, { exact: true }).check();
  await click(page, 'Delete selected');
  await api.delete(`/v1/queues/q-scrolled/messages/${sent.items[0].id}`);
  await confirm(page, 'Delete');
  await sees(page, `Deleted 2 messages. ${sent.items[0].id} was already gone.`);

  await click(page.getByRole('row').filter({ hasText: 'job <44>' }), 'Delete');
  await confirm(page, 'Delete');
  const { y } = await page.getByText('Deleted 1 message.').boundingBox();
  assert.ok(y >= 0 && y < 400, `the result is at ${y}`);
  await click(page, 'Close');
  await seesNo(page, 'Deleted 1 message.');
  assert.equal((await api.get('/v1/queues/q-scrolled')).length, 41);
});

withoutAuth('offers no action on the previous rows while a search runs', async ({ api, open }) => {
  const queue = queueAt(api, 'q-searched');
  for (const value of ['hay', 'needle']) await queue.send(value);
  const page = await open('#/queues/q-searched');
  const table = page.getByRole('table', { name: 'Messages' });
  await sees(table, 'hay');

  const { promise: released, resolve: release } = Promise.withResolvers();
  await page.route(/contains=needle/, (route) => released.then(() => route.continue()));
  await page.getByLabel('Search text').fill('needle');
  await sees(page, 'Searching…');
  assert.equal(await page.getByRole('region', { name: 'Messages' }).getByRole('button').count(), 0);

  release();
  await seesNo(page, 'Searching…', 'hay');
  await click(table, 'Delete');
  await sees(page.getByRole('dialog'), 'needle');
});

withoutAuth('shows the whole reason on the page of a dead letter, also after it is gone', async ({ api, open }) => {
  const traceback = `Traceback:\n${'  File "worker.py", line 7, in handle\n'.repeat(8)}KeyError: 'address'`;
  const id = await queueAt(api, 'q-traceback').kill('job', traceback);
  const page = await open(`#/queues/q-traceback/${id}`);
  await sees(page.getByRole('region', { name: 'Last failure' }), traceback);

  await click(page, 'Delete');
  await confirm(page, 'Delete');
  await sees(answer(page), 'It has since left the dead-letter queue.');
  await sees(page.getByRole('table', { name: 'Events' }), traceback);
});

inBothModes("finds the largest group, and deletes that tenant's counted messages", async ({ api, open }) => {
  const queue = queueAt(api, 'q-tenants');
  const items = Array.from({ length: 63 }, (_, n) => ({ value: 'job', group: n < 60 ? 'noisy' : 'quiet' }));
  await api.post('/v1/queues/q-tenants/messages?batch=true', { items });
  await queue.receive();
  const page = await open('#/queues/q-tenants');
  await sees(page, 'Largest groups: noisy (60) and quiet (3).');
  await page.getByRole('link', { name: 'noisy', exact: true }).click();
  await sees(page, 'Recent events');

  await click(page, 'Delete all');
  await sees(page.getByRole('dialog'), 'Delete 59 messages of q-tenants?', 'group=noisy', '1 message in flight');
  await queue.send('later', 'group=noisy');
  await confirm(page, 'Delete');
  await sees(page, 'Deleted 59 messages.');
  assert.deepEqual((await queue.values('group=noisy')).sort(), ['job', 'later']);
  assert.equal((await queue.values('group=quiet')).length, 3);
});

withoutAuth('counts a queue in several parts before it deletes', async ({ api, open }) => {
  const items = Array.from({ length: 1000 }, () => ({ value: 'x', group: 'flood' }));
  for (let batch = 0; batch < 11; batch++) await api.post('/v1/queues/q-flood/messages?batch=true', { items });
  const page = await open('#/queues/q-flood');
  await sees(page, 'Largest groups among the first 10,000 messages: flood (10,000).');
  await click(page, 'Delete all');
  await sees(page.getByRole('dialog'), 'Delete 11,000 messages of q-flood?');
  await confirm(page, 'Delete');
  await sees(page, 'Deleted 11,000 messages.');
});

withoutAuth('ends the backoffs, but not the delays', async ({ api, open }) => {
  const queue = queueAt(api, 'q-backoff');
  await queue.configure({ retry: { min: '1h', max: '1h' } });
  await queue.send('reminder', 'delay=24h');
  await queue.send('failing');
  await queue.settle('nack', await queue.receive());
  const page = await open('#/queues/q-backoff');
  await sees(page, 'reminder');
  await page.getByLabel('Waiting for').selectOption('its retry backoff');
  await seesNo(page, 'reminder');

  await click(page, 'Run all now');
  await sees(page.getByRole('dialog'), 'Run 1 message of q-backoff?', 'waiting_for=retry');
  await confirm(page, 'Run');
  await sees(page, 'Ended the delay of 1 message.');
  assert.deepEqual(await queue.values('state=delayed'), ['reminder']);
});

withoutAuth('finds a waiting, running and finished job by its deduplication ID or group', async ({ api, open }) => {
  const queue = queueAt(api, 'q-orders');
  const id = await queue.send('ship it', 'dedup_id=order-4711&group=shop');
  await queue.send('another', 'dedup_id=order-4712&delay=1h');
  const page = await open('#/queues/q-orders');
  const messages = page.getByRole('region', { name: 'Messages' });
  const events = page.getByRole('table', { name: 'Events' });
  await page.getByLabel('Deduplication ID').fill('order-4711');
  await sees(events, 'deduplication ID order-4711');
  await sees(messages, 'ship it', 'ready');
  await seesNo(messages, 'another');
  const delivery = await queue.receive();
  await sees(messages, 'in flight');
  await queue.settle('ack', delivery);
  await sees(events, 'acked');

  await go(page, '#/queues/q-orders?group=shop');
  await events.getByRole('link', { name: id }).first().click();
  await sees(answer(page), 'This message was acknowledged');
});

withoutAuth('shows dead letters, groups and events without a leader', async ({ api, cluster, open }) => {
  const queue = queueAt(api, 'q-leaderless');
  await queue.kill('poison', 'broken');
  for (const value of ['first', 'second']) await queue.send(value, 'group=shop');
  await queue.read();
  await Promise.all(cluster.nodes.slice(1).map((node) => node.kill()));

  const page = await open('#/queues/q-leaderless');
  await sees(page, 'local copy', 'poison', 'Largest groups: shop (2).');
  await page.getByRole('link', { name: 'shop', exact: true }).click();
  await sees(page.getByRole('table', { name: 'Events' }), 'group shop');
});
