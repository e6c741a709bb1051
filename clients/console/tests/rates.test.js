// Checks how a queue's rates follow from its totals.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addSample, rate } from '../src/screens/queues/rates.js';

const sample = (readings) =>
  readings.reduce((samples, [seconds, sent, since]) => addSample(samples, { sent, since }, seconds * 1000), []);
const perSecond = (samples, seconds) => rate(samples, 'sent', seconds * 1000)?.perSecond;

test('a rate covers about a minute, and falls to zero when nothing changes', () => {
  const samples = sample([
    [0, 0],
    [10, 1000, 'a'],
    [40, 1300, 'a'],
    [70, 1600, 'a'],
  ]);
  assert.equal(samples.length, 3);
  assert.equal(perSecond(samples, 70), 10);
  assert.equal(perSecond(samples, 130), 0);
});

test('a rate starts again with the totals', () => {
  const readings = [
    [0, 500, 'a'],
    [10, 20, 'b'],
  ];
  assert.equal(perSecond(sample(readings), 11), undefined);
  assert.equal(perSecond(sample([...readings, [20, 70, 'b']]), 20), 5);
});
