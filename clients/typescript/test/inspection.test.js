// The calls that inspect a cluster: summary, changes, history, searches and counts.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { InvalidError } from 'coracle-client';
import { collect, connect, serve } from './setup.js';

async function first(stream, type) {
  for await (const update of stream) if (update.type === type) return update;
}

test('summary, changes, history and key filters', async (t) => {
  const coracle = connect(t);
  const { revision } = await coracle.kv.put('app/Alpha', '12345');
  await coracle.kv.put('app/beta', '1');
  assert.deepEqual(await coracle.kv.keys({ contains: 'ALP' }), ['app/Alpha']);
  assert.equal(await coracle.kv.count({ contains: 'ALP' }), 1);
  const later = await coracle.kv.put('app/gamma', '22');
  assert.deepEqual(await coracle.kv.keys({ revision: later.revision - 1, pageSize: 1 }), ['app/Alpha', 'app/beta']);
  const events = await collect(coracle.history({ families: ['kv'], ops: ['put'] }));
  assert.deepEqual(
    events.map(({ size }) => size),
    [2, 1, 5],
  );
  const changes = coracle.changes({ families: ['kv', 'locks'], after: revision, interval: 50 });
  assert.deepEqual((await first(changes, 'changed')).changes, [{ family: 'kv', names: ['app/beta', 'app/gamma'] }]);
  const { summary } = await first(coracle.watchSummary(), 'summary');
  assert.equal(summary.cluster_id, (await coracle.summary()).cluster_id);
});

test('changes resume after a gap, and partial counts are added', async (t) => {
  const bodies = [
    { type: 'gap', from: 1, to: 7 },
    { type: 'changed', revision: 9, changes: [] },
    { count: 2, next_cursor: 'more' },
    { count: 3 },
  ];
  const targets = [];
  const url = await serve(t, (request, response) => {
    targets.push(request.url);
    const type = request.url.includes('watch') ? 'application/x-ndjson' : 'application/json';
    response.setHeader('content-type', type).end(`${JSON.stringify(bodies.shift())}\n`);
  });
  const coracle = connect(t, { url });
  assert.equal((await first(coracle.changes({ after: 1 }), 'changed')).revision, 9);
  assert.equal(await coracle.kv.count({ contains: 'a', revision: 9 }), 5);
  assert.match(targets[1], /after=7/);
  assert.match(targets[3], /cursor=more/);
  assert.doesNotMatch(targets[3], /revision/);
});

test('message search and redrive by ID', async (t) => {
  const queue = connect(t).queue('mail');
  await queue.configure({ visibility: '5m' }); // Without settings, an empty queue loses its totals.
  await queue.sendAll([{ value: 'to Ann' }, { value: 'to Bob' }]);
  const jobs = await queue.receive({ max: 2, owner: 'mailer' });
  assert.equal((await collect(queue.messages({ state: 'in_flight' })))[0].owner, 'mailer');
  for (const job of jobs) await job.nack({ reason: 'bounced', fatal: true });
  const [bob, ...others] = await collect(queue.messages({ state: 'dead', contains: 'BOB', preview: 2 }));
  assert.deepEqual([bob.value.text(), bob.truncated, others], ['to', true, []]);
  await assert.rejects(queue.redriveIds([]), InvalidError);
  assert.equal((await queue.redriveIds([bob.id])).count, 1);
  assert.equal((await queue.redriveIds([bob.id])).skipped[0].id, bob.id);
  assert.equal((await queue.show()).totals.dead, 2);
});

test('maxToken protects a later holder', async (t) => {
  const lock = connect(t).lock('deploy');
  const { token } = await lock.acquire();
  await assert.rejects(lock.break({ maxToken: token - 1 }), { status: 412 });
  await lock.break({ maxToken: token });
});
