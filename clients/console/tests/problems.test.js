// Every screen shows the problems that the server's rules find, and offers their remedies.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { claim, sessionsNamed, tokenWith } from './support/claims.js';
import { inBothModes, path, sees, seesNo, startCluster, until, withAuth, withoutAuth } from './support/index.js';
import { answer, click, confirm, go } from './support/page.js';

const problems = (page) => page.getByRole('region', { name: 'Needs attention' });

/** Starts a node of its own, on which work counts as stuck at once. */
async function impatientCluster(t) {
  const cluster = await startCluster({ size: 1, flags: ['--attention-after', '1ms'] });
  t.after(() => cluster.stop());
  return cluster;
}

withoutAuth('shows the worst problem first on the Overview, the list and the page of a queue', async ({ t, open }) => {
  const cluster = await impatientCluster(t);
  const api = cluster.api();
  await api.post('/v1/queues/a-unread/messages', 'x');
  await api.put('/v1/queues/z-full', { max_length: 2 });
  for (const status of [201, 201, 409]) {
    assert.equal((await api.request('POST', '/v1/queues/z-full/messages?delay=1h', 'x')).status, status);
  }
  const page = await open('#/overview', { url: cluster.url, width: 360 });
  await sees(
    problems(page),
    /queue_full.*z-full is full.*a-unread has 1 message ready, but no consumer is waiting or working\. Start a worker/,
  );
  assert.ok((await problems(page).getByRole('listitem').first().boundingBox()).y < 320);

  await problems(page).getByRole('link', { name: 'a-unread' }).click();
  await sees(answer(page), 'a-unread has 1 message ready');
  await sees(problems(page), 'Start a worker');
  await seesNo(problems(page), 'z-full');

  await go(page, '#/queues');
  await sees(page.getByRole('table', { name: 'Queues' }), /z-full.*full.*a-unread.*no consumer/);
  const width = async (label) => (await page.getByRole('img', { name: label }).locator('rect').boundingBox()).width;
  assert.equal(Math.round((await width('2 delayed')) / (await width('1 ready'))), 2);
});

withoutAuth('shows a problem that arises while nothing changes', async ({ api, open }) => {
  await api.put('/v1/queues/p-silent', { visibility: '1s' });
  await api.post('/v1/queues/p-silent/messages', 'x');
  await api.post(path`/v1/queues/p-silent/receive?session=${await api.session('hung-worker')}`);
  const page = await open('#/queues/p-silent');
  await sees(page, 'hung-worker');
  await sees(problems(page), 'in flight for over ten visibility timeouts');
});

withoutAuth('suggests commands that work as printed, for any name', async ({ t, open }) => {
  const cluster = await impatientCluster(t);
  const api = cluster.api();
  const odd = "-it's $odd";
  for (const session of Object.values(await sessionsNamed(api, 'ci-1', 'ci-2'))) {
    await claim(api, `locks/${odd}`, session);
    await claim(api, `semaphores/${odd}`, session, { limit: 1 });
  }
  for (const queue of [odd, 'orphan']) {
    await api.post(path`/v1/queues/${queue}/messages`, 'x');
    const [{ receipt }] = (await api.post(path`/v1/queues/${queue}/receive?visibility=1h`)).items;
    await api.post(path`/v1/queues/${queue}/nack?fatal=true&receipt=${receipt}`);
  }
  await api.post(path`/v1/queues/${odd}/messages`, 'x');
  await api.post(path`/v1/queues/${odd}/close`);
  await api.put('/v1/topics/news/subscriptions/s', {});
  await api.put('/v1/topics/news', { max_messages: 1, overflow: 'reject' });
  await api.post('/v1/topics/news/messages', 'x');
  await api.put('/v1/services/web/instances/a?ttl=1h', { address: '10.0.0.7', status: 'critical' });

  const page = await open('#/overview', { url: cluster.url });
  const commands = await until(async () => {
    const found = await problems(page)
      .locator('code')
      .filter({ hasText: /^coracle / })
      .allTextContents();
    return found.length === 11 && found;
  });
  for (const command of commands) {
    const env = { CORACLE_URL: cluster.url, BIN: process.env.CORACLE_BIN };
    await promisify(execFile)('/bin/sh', ['-c', command.replace('coracle', '"$BIN"')], { env });
  }
  await seesNo(problems(page), 'is paused', 'dead letter', 'The lock');
});

withoutAuth('links from the Overview to the retry of dead letters', async ({ t, open }) => {
  const cluster = await impatientCluster(t);
  const api = cluster.api();
  // A queue without a configuration disappears with its last message, so its dead-letter queue is reported instead.
  await api.put('/v1/queues/configured', { max_length: 9 });
  const page = await open('#/overview', { url: cluster.url });
  for (const queue of ['configured', 'orphan']) {
    await api.post(path`/v1/queues/${queue}/messages`, 'x');
    const [{ receipt }] = (await api.post(path`/v1/queues/${queue}/receive?visibility=1h`)).items;
    await api.post(path`/v1/queues/${queue}/nack?fatal=true&receipt=${receipt}`);
    const row = problems(page).getByRole('listitem').filter({ hasText: queue });
    await row.getByRole('link', { name: 'Review and retry' }).click();
    await click(page, 'Retry all');
    await confirm(page, 'Retry');
    await sees(page, 'Retried 1 dead letter');
    await go(page, '#/overview');
  }
});

inBothModes('requeues a delivery without counting it as failed', async ({ api, open }) => {
  await api.post('/v1/queues/p-hung/messages', 'x');
  await api.post('/v1/queues/p-hung/receive?visibility=1h');
  const page = await open('#/queues/p-hung');
  await click(page, 'Requeue');
  await sees(page.getByRole('dialog'), 'the job may run twice', 'nack?receipt=');
  await confirm(page, 'Requeue');
  await sees(page, 'Requeued message', '1 message ready');
  assert.equal((await api.get('/v1/queues/p-hung/messages')).items[0].deliveries, 0);
});

inBothModes('runs one delayed message now, and then all', async ({ api, open }) => {
  await api.post('/v1/queues/p-later/messages?delay=1h', 'x');
  const page = await open('#/queues/p-later');
  await click(page, 'Run now');
  await confirm(page, 'Run now');
  await sees(page, 'Ended the delay of 1 message.', '1 message ready');

  for (const value of ['y', 'z']) await api.post('/v1/queues/p-later/messages?delay=1h', value);
  await click(page, 'Run all now');
  await confirm(page, 'Run');
  await sees(page, 'Ended the delay of 2 messages.', '3 messages ready');
});

inBothModes('deletes a key, but not one that has changed', async ({ api, open }) => {
  await api.put('/v1/kv/p-delete', 'one');
  const page = await open('#/keys/p-delete');
  await click(page, 'Delete');
  await api.put('/v1/kv/p-delete', 'two');
  await confirm(page, 'Delete');
  await sees(page, 'Nothing was deleted, because the key has changed since you saw it.');
  await sees(page.getByRole('region', { name: 'Value' }), 'two');
  await click(page, 'Delete');
  await confirm(page, 'Delete');
  await sees(answer(page), 'p-delete was deleted');
});

inBothModes('warns that an etcd client holds a lock of the same name', async ({ api, open }) => {
  await api.put('/v1/kv/p-job/config', 'x');
  const page = await open('#/locks/p-job');
  await sees(answer(page), 'is free');
  await seesNo(page, 'do not exclude each other');
  // An older key under the prefix would keep etcd's lock from being granted.
  await api.delete('/v1/kv/p-job/config');
  const { ID } = await api.post('/v3/lease/grant', { TTL: 600 });
  await api.post('/v3/lock/lock', { name: btoa('p-job'), lease: ID });
  await sees(page, 'etcdctl lock p-job and coracle lock p-job do not exclude each other');
  await page.getByRole('link', { name: 'Migrate in a safe order' }).click();
  await page.locator('#migrating-locks-and-elections').waitFor();
  await api.post('/v3/lease/revoke', { ID });
});

withAuth('does not show hidden dead letters and sessions as absent', async ({ api, open }) => {
  await api.post('/v1/queues/p-mail/messages', 'x');
  const [{ receipt }] = (await api.post('/v1/queues/p-mail/receive?visibility=1h')).items;
  await api.post(path`/v1/queues/p-mail/nack?fatal=true&receipt=${receipt}&reason=${'Traceback:\n  line 2'}`);
  await api.session('of another principal');
  const page = await open('#/queues/p-mail', { token: await tokenWith(api, 'p-worker', 'read,write queues/p-mail') });
  await sees(page, 'You may not read its dead letters in p-mail.dead', 'Dead letters (not permitted)');
  await go(page, '#/sessions');
  await sees(answer(page), 'You have no sessions. You may not read the sessions of all other');

  const admin = await open('#/queues/p-mail');
  assert.equal(await admin.locator('.prose').first().innerText(), 'Traceback:\n  line 2');
});

withoutAuth('shows the spaces that make two keys differ', async ({ api, open }) => {
  for (const key of ['p-space/sp', 'p-space/sp ']) await api.put(path`/v1/kv?key=${key}`, 'x');
  await sees(await open('#/keys?prefix=p-space/'), 'sp␣');
});

withAuth('offers to dismiss lost messages only to those who may configure the queue', async ({ api, open }) => {
  await api.post('/v1/queues/leaky/messages?ttl=1s', 'x');
  const worker = await open('#/queues/leaky', {
    token: await tokenWith(api, 'leaky-worker', 'read,write queues/leaky'),
  });
  await sees(problems(worker), 'has lost 1 message');
  assert.equal(await problems(worker).getByRole('button').count(), 0);

  const page = await open('#/queues/leaky');
  await click(page, 'Dismiss the problem of leaky');
  await sees(page.getByRole('dialog'), 'This does not bring back the 1 lost message.');
  await confirm(page, 'Dismiss problem');
  await seesNo(page, 'has lost 1 message');
  assert.equal((await api.get('/v1/attention?family=queues&name=leaky')).total, 0);
});

withoutAuth('dismisses only the losses that the dialog shows', async ({ api, open }) => {
  await api.post('/v1/queues/leaking/messages?ttl=1s', 'x');
  const page = await open('#/queues/leaking');
  await click(page, 'Dismiss the problem of leaking');
  await api.post('/v1/queues/leaking/messages?ttl=1s', 'y');
  await until(async () => (await api.get('/v1/queues/leaking')).dropped === 2);
  await sees(page.getByRole('dialog'), 'the 1 lost message');
  await confirm(page, 'Dismiss problem');
  await sees(page, 'Nothing was dismissed, because more was lost meanwhile', 'has lost 2 messages');
});
