// Compares the resolver's picker with a plain map of instances.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Picker } from '../dist/service/picker.js';

test('each instance has its exact share of the draws, whatever has changed', (t) => {
  let seed = 1;
  const below = (limit) => (seed = (seed * 48_271) % 2_147_483_647) % limit;
  let point = 0;
  t.mock.method(Math, 'random', () => point);
  const picker = new Picker();
  const model = new Map();
  for (let step = 0; step < 300; step++) {
    const instance = { id: `i${below(20)}`, weight: below(4) };
    picker.set(instance.id, instance.weight > 0 || below(2) ? instance : undefined);
    model.set(instance.id, instance.weight);
    const exclude = [`i${below(20)}`, `i${below(20)}`];
    for (const strategy of ['round_robin', 'random', 'weighted']) {
      const share = (weight) => (strategy === 'weighted' ? weight : Math.min(weight, 1));
      const expected = [...model].flatMap(([id, weight]) =>
        exclude.includes(id) ? [] : Array(share(weight)).fill(id),
      );
      const picked = expected.map((_, i) => ((point = (i + 0.5) / expected.length), picker.pick(strategy, exclude).id));
      assert.deepEqual(picked.sort(), expected.sort());
      assert.equal(picker.pick(strategy, [...model.keys()]), undefined);
    }
  }
});

test('a change does not restart the rotation', () => {
  const picker = new Picker();
  const ids = ['a', 'b', 'c', 'd'];
  for (const id of ids) picker.set(id, { id, weight: 1 });
  const picked = ids.map((id) => (picker.set(id, { id, weight: 2 }), picker.pick('round_robin', []).id));
  assert.deepEqual(picked.sort(), ids);
});

test('picks with exclusions do not skew the rotation', () => {
  const picker = new Picker();
  for (const id of ['a', 'b']) picker.set(id, { id, weight: 1 });

  const picked = [];
  for (let round = 0; round < 100; round++) {
    picked.push(picker.pick('round_robin', []).id);
    assert.equal(picker.pick('round_robin', ['a']).id, 'b');
  }
  assert.equal(picked.filter((id) => id === 'a').length, 50);
});
