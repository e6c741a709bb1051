// The rules of health checks that the conformance suite does not observe.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout } from 'node:timers';
import { HealthWarning, InvalidError } from 'coracle-client';
import { connect, until } from './setup.js';

test('the status follows consecutive results', async (t) => {
  const c = connect(t);
  const service = c.service('streaks');
  const calls = [];
  const check = () => new Promise((resolve, reject) => calls.push({ resolve, reject }));
  await service.register({ address: 'h', check, checkInterval: 1, checkTimeout: '1h' });
  // A note is that of the result that changed the status, so it shows how many results that took.
  let count = 0;
  for (const [results, status, note] of [
    ['p', 'passing', undefined],
    ['ccpccc', 'critical', '7'],
    ['wcww', 'warning', '11'],
    ['fff', 'critical', 'the health check returned false'],
  ]) {
    for (const result of results) {
      await until(() => calls.length > count);
      const { resolve, reject } = calls[count++];
      if ('pf'.includes(result)) resolve(result === 'p');
      else reject(result === 'w' ? new HealthWarning(`${count}`) : new Error(`${count}`));
    }
    await until(async () => (await service.instances())[0].status === status);
    assert.equal((await service.instances())[0].note, note);
  }
  await c.close();
});

test('an invalid check is rejected', async (t) => {
  const service = connect(t).service('invalid-check');
  for (const options of [{ check: true }, { check: assert.fail, checkInterval: 0 }]) {
    await assert.rejects(service.register({ address: 'h', ...options }), InvalidError);
  }
});

test('a success after the timeout is discarded', async (t) => {
  const c = connect(t);
  const service = c.service('late-check');
  let calls = 0;
  const check = (signal) => {
    calls += 1;
    // It settles while the next probe waits for it.
    return new Promise((resolve) => signal.addEventListener('abort', () => setTimeout(resolve, 20)));
  };
  const statuses = new Set();
  await service.register({ address: 'h', check, checkInterval: 1, checkTimeout: 200 });
  await until(async () => statuses.add((await service.instances())[0].status) && calls > 3);
  assert.ok(!statuses.has('passing'));
  await c.close();
});

test('a check that hangs is not called again until it returns', async (t) => {
  const c = connect(t);
  const service = c.service('hung-check');
  const calls = [];
  const check = () => (calls.length === 0 ? new Promise((resolve) => calls.push(resolve)) : calls.push(undefined));
  await service.register({ address: 'h', check, checkInterval: 1, checkTimeout: 20 });
  await until(async () => (await service.instances())[0].status !== 'starting');
  assert.equal(calls.length, 1);
  calls[0](false);
  await until(async () => (await service.instances())[0].status === 'passing');
  await c.close();
});
