// The parts of the recipes that the conformance suite and the examples do not reach.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ClaimLostError, NotAcquiredError, Value, authority } from 'coracle-client';
import { collect, connect, proxy, until } from './setup.js';

const wait = '1m';

test('keys: ranges, pages, history, conditions and binary keys', async (t) => {
  const { kv } = connect(t);
  for (const key of ['k/1', 'k/2', 'k/3']) await kv.put(key, key, { ifAbsent: true });
  await assert.rejects(kv.put('k/1', 'x', { ifAbsent: true }), { code: 'revision_mismatch' });
  const { previous } = await kv.put('k/1', Value.json({ a: 1 }), { returnPrevious: true });
  assert.equal(previous.value.text(), 'k/1');
  assert.deepEqual(await kv.keys({ prefix: 'k/', pageSize: 2, order: 'desc' }), ['k/3', 'k/2', 'k/1']);
  assert.equal((await kv.list({ start: 'k/2', end: 'k/4', pageSize: 1, consistency: 'stale' })).length, 2);
  assert.equal(await kv.count({ prefix: 'k/' }), 3);
  assert.equal((await kv.get('k/1', { revision: previous.mod_revision })).value.text(), 'k/1');
  assert.equal((await kv.delete('k/1')).deleted, 1);
  assert.equal((await kv.delete('k/1')).deleted, 0);
  const versions = (await kv.history('k/1')).map(({ entry }) => entry?.value.text());
  assert.deepEqual(versions, ['k/1', '{"a":1}', undefined]);
  assert.match((await kv.append('k/', 'x')).key, /^k\/\d{20}$/);
  await assert.rejects(kv.deleteRange({ prefix: '' }), { status: 400 });
  assert.equal((await kv.deleteRange({ prefix: 'k/' })).deleted, 3);

  for (const last of [0xfe, 0xff]) await kv.put(Uint8Array.of(0x62, last), Uint8Array.of(last));
  const mirror = await kv.mirror('b');
  assert.equal(mirror.size, 2);
  assert.throws(() => [...mirror.values()][0].text(), /not UTF-8/);
  await assert.rejects(kv.delete([...mirror.keys()][0]), /surrogates/);
});

test('sessions: keys end with them, and progress is reported', async (t) => {
  const c = connect(t);
  const session = await c.session('6s', { name: 'worker', stallAfter: 60_000 });
  await c.kv.put('alive', '', { session });
  assert.throws(() => session.reportProgress(40, 'é'.repeat(257)), { name: 'InvalidError' });
  session.reportProgress(40, 'é'.repeat(256));
  await until(async () => (await c.api.sessionsGet({ id: session.id })).progress?.percent === 40);
  await session.close();
  assert.equal(await c.kv.get('alive'), undefined);
  await assert.rejects(c.lock('late').acquire({ session }), { name: 'SessionLostError', reason: 'closed' });
});

test('locks: shared, several at once, and names that the server normalizes', async (t) => {
  const c = connect(t);
  const reader = await c.lock('rates').acquire({ mode: 'shared', owner: 'ann' });
  await assert.rejects(
    c.lock('rates').acquire(),
    (e) => e instanceof NotAcquiredError && e.blockers[0].owner === 'ann',
  );
  const odd = ' a\u200b\u00a0e\u0301 ❤\ufe0f\u200d🔥 ';
  const held = await c.locks([odd, 'account', { name: 'rates', mode: 'shared' }]).acquire();
  const survivor = await c.lock(`${odd}2`).acquire({ session: held.session });
  await c.kv.put('balance', '1', { fence: held.fences });
  await c.lock('account').break();
  assert.equal((await held.lost()).reason, 'revoked');
  survivor.check();
  await assert.rejects(held.release(), ClaimLostError);
  await reader.release();
  await until(async () => (await c.api.locksList()).items.length === 0);
  await c.fence('printer').check(held.token);
  await assert.rejects(c.fence('printer').check(reader.token), { code: 'fence_stale' });
});

test('elections: a watch sees the values of the leader', async (t) => {
  const election = connect(t).election('e');
  const watch = election.watch({ initial: false });
  await watch.next();
  await election.run(({ proclaim }) => proclaim('two'), { value: 'one' });
  const values = [];
  for await (const { events = [] } of watch) {
    values.push(...events.flatMap(({ value }) => value?.text() ?? []));
    if (events.some(({ op }) => op === 'vacant')) break;
  }
  assert.deepEqual(values, ['one', 'two']);
});

test('transactions: all conditions, both branches, and an ack together with its result', async (t) => {
  const c = connect(t);
  const session = await c.session();
  const { fence } = await c.lock('txn').acquire({ session });
  await c.kv.put('t/a', Value.json({ a: 1 }));
  const txn = c.txn().whenValue('t/a', '{"a":1}').whenExists('t/a').whenVersion('t/a', 1).whenCounter('t', 1, 'less');
  txn
    .whenHeld(fence)
    .whenAlive(session)
    .add('t', 2)
    .send('t', 'job', { delay: 1, headers: { value: 'v' } });
  txn.otherwise((branch) => branch.get('t/a'));
  assert.equal((await txn.commit()).results[0].value, 2);
  const repeated = await txn.commit();
  assert.deepEqual([repeated.succeeded, repeated.results[0].entry.value.json()], [false, { a: 1 }]);

  const controller = new AbortController();
  const errors = [];
  const handler = async (job) => {
    controller.abort();
    await c.txn().deletePrefix('t/').put('result', job.headers.value).ack(job).commit();
  };
  await c.queue('t').work(handler, { signal: controller.signal, onError: (error) => errors.push(error) });
  assert.deepEqual(errors, []);
  assert.equal((await c.kv.get('result')).value.text(), 'v');
  assert.deepEqual((await c.api.queuesList({ prefix: 't' })).items, []);
});

test('services: filters, local picks and drains', async (t) => {
  const service = connect(t).service('api');
  const meta = { 'owner team': 'a&b' };
  const east = await service.register({ address: '::1', port: 1, zone: 'east', tags: ['x'], meta });
  await service.register({ id: 'west', address: '127.0.0.1', port: 2, tags: ['x'] });
  await service.register({ id: 'idle', address: '127.0.0.1', port: 3, tags: ['x'], weight: 0 });
  assert.equal(authority(await service.pick({ meta })), '[::1]:1');
  const resolver = await service.resolver({ tags: ['x'] });
  assert.deepEqual(new Set([1, 2, 3].map(() => resolver.pick().id)), new Set([east.id, 'west']));
  assert.equal(resolver.pick({ zone: 'east', strategy: 'random' }).id, east.id);
  assert.equal(resolver.pick({ zone: 'east', exclude: [east.id], strategy: 'weighted' }).id, 'west');
  await east.drain('1m');
  for await (const { instances } of resolver.changes()) if (instances.length === 2) break;
  await east.close({ linger: 0 });
  assert.equal((await service.instances()).length, 2);
});

test('barriers: double barriers, broken generations, gates and latches', async (t) => {
  const c = connect(t);
  const double = c.barrier('double');
  await double.create({ kind: 'double', parties: 2 });
  const [a, b] = await Promise.all(['a', 'b'].map((id) => double.enter(id, { wait })));
  const leaving = a.leave({ wait });
  await until(async () => (await double.show()).inside === 1);
  assert.deepEqual(await Promise.all([leaving, b.leave()]), [0, 0]);
  const [early, late] = await Promise.all(['a', 'b'].map((id) => double.enter(id, { wait })));
  assert.equal(await early.leave({ wait: '1s' }), 1);
  assert.equal(await late.leave({ wait }), 0);

  const cyclic = c.barrier('cyclic');
  await cyclic.create({ kind: 'cyclic', parties: 3 });
  await assert.rejects(cyclic.enter('alone'), NotAcquiredError);
  const patient = assert.rejects(cyclic.enter('patient', { wait }), { code: 'barrier_broken' });
  await until(async () => (await cyclic.show()).waiting === 1);
  await assert.rejects(cyclic.enter('hasty', { wait: 20 }), NotAcquiredError);
  await patient;

  const gate = c.barrier('gate');
  await gate.close();
  await assert.rejects(gate.waitOpen(), NotAcquiredError);
  await Promise.all([gate.waitOpen({ wait }), gate.open()]);

  const latch = c.latch('later');
  const opened = latch.waitOpen({ wait });
  await latch.create({ count: 1 });
  await assert.rejects(latch.waitOpen({ wait: 1 }), NotAcquiredError);
  await latch.countDown('job');
  assert.equal((await opened).open, true);
});

test('groups: a member rejoins with its latest value, but not after its removal', async (t) => {
  const c = connect(t);
  const group = c.group('g');
  await assert.rejects(group.waitForSize(1), NotAcquiredError);
  const member = await group.join('m', { value: 'old' });
  await member.update({ value: 'new' });
  const assignments = member.assignments(4);
  assert.equal((await assignments.next()).value.slots.length, 4);
  const [before] = (await group.waitForSize(1, { wait })).members;
  await c.api.sessionsDelete({ id: before.session });
  while ((await assignments.next()).value.slots.length < 4);
  const [after] = (await group.show()).members;
  assert.notEqual(after.session, before.session);
  assert.equal(after.value.text(), 'new');
  await group.remove('m');
  await assert.rejects(collect(assignments), { name: 'ClaimLostError', reason: 'revoked' });
  assert.equal((await group.show()).size, 0);
});

test('generated calls: parameters, bodies, values and empty responses', async (t) => {
  const { api } = connect(t);
  const { revision } = await api.kvPut({ key: 'api/../a', body: 'x', ttl: 90_000 });
  const entry = await api.kvGet({ key: 'api/../a' });
  assert.equal(entry.value.text(), 'x');
  assert.equal((await api.sessionsGet({ id: entry.session })).ttl, '1m30s');
  assert.equal(await api.kvGet({ key: 'api/../a', after: revision, wait: 1 }), undefined);
  assert.equal((await api.countersPut({ name: 'a/b', body: -3 })).value, -3);
  assert.deepEqual((await api.authRolesPut({ name: 'app', body: { allow: ['read kv/*'] } })).allow, ['read kv/*']);
  assert.equal((await api.membersList()).items.length, 1);
});

test('a broken lock stops renewing only its own session', async (t) => {
  const c = connect(t);
  const session = await c.session('1h');
  const own = await c.locks(['broken-own', 'broken-sibling']).acquire({ ttl: '1h' });
  const guest = await c.lock('broken-shared').acquire({ session });
  for (const name of ['broken-own', 'broken-shared']) await c.lock(name).break();
  await Promise.all([own.lost(), guest.lost()]);
  assert.ok(own.session.signal.aborted);
  assert.ok(!session.signal.aborted);
  await assert.rejects(c.lock('broken-sibling').acquire(), { name: 'NotAcquiredError' });
  await assert.rejects(own.release(), { reason: 'revoked' });
  await c.lock('broken-sibling').acquire({ wait: '1m' });
});

test('locks: within names the enclosing locks that are still held', async (t) => {
  const headers = [];
  const url = await proxy(t, (request, step) => {
    if (step === 'request' && request.url.includes('/v1/locks?')) headers.push(request.headers['coracle-within']);
  });
  const c = connect(t, { url });
  const outer = await c.lock('outer').acquire();
  const inner = await c.lock('inner').acquire({ within: outer });
  const nest = (within) => c.locks(['n1', 'n2']).run(() => undefined, { within });
  await nest(inner);
  await outer.release();
  await nest(inner);
  await c.lock('block').run(() => nest(undefined));
  assert.deepEqual(headers, [`${outer.session.id}, ${inner.session.id}`, inner.session.id, undefined]);
  await assert.rejects(nest({}), /within must be a held lock/);
  await c.close();
});

test('a claim can be transferred, and stays held if that is rejected', async (t) => {
  const c = connect(t);
  for (const [recipe, options] of [[c.lock('moved')], [c.semaphore('moved'), { limit: 1 }], [c.election('moved')]]) {
    const [session, gone] = [await c.session(), await c.session()];
    await gone.close();
    let successor;
    await recipe.run(async (held) => {
      await assert.rejects(held.transfer(gone.id), { name: 'ProblemError' });
      held.check();
      successor = recipe.run(({ token }) => token > held.token, { ...options, session, wait: '1m' });
      await until(async () => JSON.stringify(await recipe.show()).includes(session.id));
      await held.transfer(session.id);
      assert.throws(held.check, { reason: 'released' });
    }, options);
    assert.ok(await successor);
  }
});

test('single messages, subscriptions and services can be read and deleted', async (t) => {
  const c = connect(t);
  const queue = c.queue('single');
  const { id } = await queue.send('x');
  assert.match(JSON.stringify(await queue.message(id)), /"text":"x"/);
  assert.equal((await queue.deleteMessage(id)).deleted, 1);
  await queue.configure({ kind: 'barrier', barrier: { size: 2 } });
  await queue.send('x');
  await queue.breakGeneration({ items: 'drop' });
  await until(async () => (await queue.show()).length === 0);

  const topic = c.topic('single');
  await topic.subscription('s').configure();
  await topic.publish(Uint8Array.of(255));
  assert.equal((await topic.message(1)).value.toJSON().base64, '/w==');
  assert.equal((await topic.subscriptions().next()).value.name, 's');

  await c.service('single').configure({});
  assert.equal((await c.service('single').delete()).deleted, 1);
  await c.semaphore('single').setLimit(1);
  await c.semaphore('single').delete({ reason: 'unused' });
});

test('keys: get returns the same entry as a list', async (t) => {
  const c = connect(t);
  const binary = Uint8Array.of(...new Value('raw/').bytes, 0xff);
  await c.kv.put('raw/empty', '');
  await c.kv.put('raw/page', new Value('<html>', 'text/html'), { session: await c.session() });
  await c.kv.put(binary, 'first');
  await c.kv.put(binary, Uint8Array.of(0xff), { expiresIn: '1h' });

  for await (const listed of c.kv.scan({ prefix: 'raw/' })) {
    assert.deepEqual(await c.kv.get(listed.key_base64 ? binary : listed.key), listed);
  }
});
