// Checks how the plots and rates of a page follow from its readings.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MAX_BUCKETS, rateIn } from '../src/ui/activity/buckets.js';
import { addReading } from '../src/ui/activity/rates.js';
import { Recording } from '../src/ui/activity/recording.js';

const at = (seconds, sent, more) => ({
  time: seconds * 1000,
  levels: { ready: 1 },
  totals: { sent },
  since: 'a',
  ...more,
});
/** The rate in each finished bucket, with a dash for a gap. */
const plotted = (recording, seconds) =>
  recording
    .buckets(seconds * 1000)
    .items.slice(0, -1)
    .map((it) => rateIn(it, 'sent') ?? '-')
    .join(' ');

function record(...readings) {
  const recording = new Recording();
  for (const reading of readings) recording.add(reading);
  return recording;
}

test('a rate covers about a minute, and falls to zero when nothing changes', () => {
  const readings = [at(0, 0, { since: undefined }), ...[10, 25, 40, 55, 70].map((it) => at(it, 900 + 10 * it))];
  assert.equal(readings.reduce(addReading, []).length, 5);

  const recording = record(...readings);
  assert.equal(recording.rate('sent').perSecond, 10);

  for (let second = 71; second <= 130; second++) recording.tick('current', second * 1000);
  assert.equal(recording.rate('sent').perSecond, 0);
});

test('a burst is plotted after the quiet time before it', () => {
  const recording = record(at(0, 0));
  recording.tick('current', 4000);
  recording.tick('loading', 6000);
  recording.add(at(8, 40));
  assert.equal(plotted(recording, 8), '0 0 10 10');
});

for (const [cause, sent, since] of [
  ['restart lower', 20, 'b'],
  ['restart and overtake', 9000, 'b'],
  ['go back', 20, 'a'],
]) {
  test(`totals that ${cause} leave a gap`, () => {
    const recording = record(at(0, 500), at(2, 502), at(4, sent, { since }));
    assert.equal(recording.rate('sent'), null);

    recording.add(at(8, sent + 20, { since }));
    assert.equal(plotted(recording, 8), '1 - 5 5');
    assert.equal(recording.rate('sent').perSecond, 5);
  });
}

test('a bucket that has only just begun has no rate', () => {
  const recording = record(at(0, 0));
  recording.tick('current', 2000);
  recording.add(at(2.01, 1));
  assert.equal(plotted(recording, 4), '0 -');
});

test('an absent object has no rate, and then counts from zero', () => {
  const absent = { totals: {}, since: undefined, isAbsent: true };
  assert.equal(plotted(record(at(0, 9), at(2, 0, absent), at(4, 0, absent), at(6, 8, { since: 'b' })), 6), '- - 4');
});

test('an outage is a gap, including the time before it was noticed', () => {
  const recording = record(at(0, 0), at(2, 2));
  recording.tick('current', 6000);
  recording.tick('unknown', 7000);
  assert.equal(recording.rate('sent'), null);
  assert.equal(recording.level('ready'), undefined);

  recording.add(at(8, 900));
  recording.add(at(10, 902));
  assert.equal(plotted(recording, 10), '1 - - - 1');
});

test('a computer that slept shows no burst', () => {
  const recording = record(at(0, 0));
  recording.tick('current', 86_400_000);
  recording.add(at(86_401, 1e6));
  assert.match(plotted(recording, 99_000), /^[- ]+$/);
});

test('hours of readings fit in few buckets, which keep the peak and the sum', () => {
  const recording = new Recording();
  for (let step = 0; step <= 5000; step++)
    recording.add(at(step * 7, step * 3, { levels: { ready: step === 77 ? 99 : 1 } }));

  const { items } = recording.buckets(35_000_000);
  assert.ok(items.length <= MAX_BUCKETS);
  assert.equal(Math.max(...items.map((it) => it.peaks.ready)), 99);
  assert.equal(Math.round(items.reduce((sum, it) => sum + it.growth.sent.amount, 0)), 15_000);
});
