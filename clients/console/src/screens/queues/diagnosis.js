// Explains why a queue's messages are not being processed, in the order in which the server applies its rules.

import { href } from '../../router.js';
import { h } from '../../ui/dom.js';
import { count, elapsed, plural } from '../../ui/format.js';
import { name, objectLink, ownerLink, relativeTime, series } from '../../ui/text.js';
import { isDeadLetterName } from './reads.js';

/** @typedef {import('./reads.js').Queue} Queue */
/**
 * A part of a queue's state. It is never a warning, because the server decides when a state has become a problem.
 * @typedef {object} Finding
 * @property {'ok' | 'idle'} tone
 * @property {boolean} [isObstacle] Whether the state lasts until a user or a client acts.
 * @property {string} label Fits in a table.
 * @property {View} sentence Follows the queue's name.
 */

/** The server lists at most this many of a generation's missing items. */
const LISTED_MISSING = 100;

/** Returns at least one finding, and the main one first. Dead letters are not included. @type {(queue: Queue) => Finding[]} */
export function diagnose(queue) {
  const { ready, blocked, delayed, in_flight: inFlight, length, waiting, config } = queue;
  /** @type {(Finding | false | null)[]} */
  const candidates = [
    config.paused && {
      tone: 'idle',
      isObstacle: true,
      label: 'paused',
      sentence: `is paused${length > 0 ? ` with ${plural(length, 'message')}` : ''}, and delivers nothing until it is resumed.`,
    },
    !config.paused && ready > 0 && readyFinding(queue),
    ready === 0 &&
      inFlight > 0 && { tone: 'ok', label: 'working', sentence: `has ${plural(inFlight, 'message')} in flight.` },
    blocked > 0 && {
      tone: 'idle',
      label: 'blocked by group',
      sentence: `has ${plural(blocked, 'message')} blocked behind another of the same group.`,
    },
    delayed > 0 && {
      tone: 'idle',
      label: 'delayed',
      sentence: `has ${plural(delayed, 'message')} waiting for a delay or a retry backoff to end.`,
    },
    ...barrierFindings(queue),
    (length >= (config.max_length ?? Infinity) || queue.bytes >= (config.max_bytes ?? Infinity)) && {
      tone: 'idle',
      isObstacle: true,
      label: 'full',
      sentence: `is full. ${config.overflow === 'reject' ? 'New messages are rejected' : 'A new message displaces the oldest'}.`,
    },
  ];
  const findings = candidates.flatMap((finding) => finding || []);
  if (findings.length > 0) return findings;
  return [
    {
      tone: 'idle',
      label: 'empty',
      sentence: `is empty, and ${waiting > 0 ? plural(waiting, 'consumer is', 'consumers are') : 'no consumer is'} waiting.`,
    },
  ];
}

/** @type {(queue: Queue) => Finding} */
function readyFinding(queue) {
  const { label, sentence, ...rest } = whyNotDelivered(queue);
  if (isDeadLetterName(queue.name) && label === 'no consumer') {
    return {
      tone: 'idle',
      isObstacle: true,
      label: 'dead-letter queue',
      sentence: `holds ${plural(queue.ready, 'dead letter')}, which no consumer is reading.`,
    };
  }
  return { ...rest, label, sentence: [`has ${plural(queue.ready, 'message')} ready, `, sentence, '.'] };
}

/** Explains why the ready messages of a queue that is not paused stay ready. The clause follows "is ready, ". @type {(queue: Queue) => Finding} */
export function whyNotDelivered(queue) {
  const { config, consumer, consumerName, waiting, in_flight: inFlight, delayed, next_delivery: next } = queue;
  if (queue.waiting_for === 'max_in_flight') {
    const sentence = `but the queue allows only ${plural(queue.max_in_flight ?? inFlight, 'message')} in flight`;
    return { tone: 'idle', label: 'at its in-flight limit', sentence };
  }
  // If no consumer waits, a token arrives without an event, so the queue is not read again.
  if (queue.waiting_for === 'rate' && next && (waiting > 0 || elapsed(next) < 0)) {
    const sentence = [
      `but the queue has used up its rate of ${queue.rate}`,
      elapsed(next) < -1000 && ['; the next delivery is possible ', relativeTime(next)],
    ];
    return { tone: 'idle', label: 'at its rate', sentence };
  }
  if (config.barrier?.strict && config.barrier.delivery === 'work' && inFlight + delayed > 0) {
    return {
      tone: 'idle',
      label: 'one at a time',
      sentence: `but the barrier is strict, and an earlier item is still ${inFlight > 0 ? 'in flight' : 'waiting for a retry'}`,
    };
  }
  if (config.single_active && consumer) {
    const sentence = [
      'but only the single active consumer, ',
      ownerLink({ session: consumer, owner: consumerName }),
      `, may receive, and it ${inFlight > 0 ? `is busy with ${plural(inFlight, 'message')}` : 'is not receiving'}`,
      waiting > 0 && `; ${plural(waiting, 'other consumer is', 'other consumers are')} on standby`,
    ];
    return inFlight > 0
      ? { tone: 'idle', label: 'active consumer busy', sentence }
      : { tone: 'idle', isObstacle: true, label: 'active consumer idle', sentence };
  }
  if (waiting > 0)
    return {
      tone: 'ok',
      label: 'delivering',
      sentence: `and delivery to ${plural(waiting, 'waiting consumer')} is under way`,
    };
  if (inFlight > 0)
    return {
      tone: 'idle',
      label: 'consumers busy',
      sentence: `but no consumer is free: ${plural(inFlight, 'message is', 'messages are')} in flight`,
    };
  return { tone: 'idle', isObstacle: true, label: 'no consumer', sentence: 'but no consumer is waiting or working' };
}

/** @type {(queue: Queue) => (Finding | false)[]} */
function barrierFindings({ config: { barrier }, filling, draining, generations_waiting: behind = 0, held }) {
  if (!barrier || !filling) return [];
  const isBroken = filling.broken !== undefined;
  const released = held - filling.items;
  return [
    draining !== undefined && {
      tone: 'idle',
      label: 'released',
      sentence: [
        `has released generation ${draining.generation}: `,
        draining.finalizing
          ? 'only its finalizer is left'
          : `${count(draining.left)} of ${plural(draining.size, 'item')} ${draining.left === 1 ? 'is' : 'are'} not finished`,
        behind > 0 && `, and ${plural(behind, 'later generation waits', 'later generations wait')} for it`,
        '.',
      ],
    },
    !draining &&
      released > 0 && {
        tone: 'idle',
        label: 'released',
        sentence: `still holds ${plural(released, 'item')} of earlier generations.`,
      },
    {
      tone: 'idle',
      isObstacle: isBroken,
      label: (isBroken ? 'broken, now ' : '') + progress(barrier, filling),
      sentence: ['is collecting ', fillingSentence(barrier, filling)],
    },
  ];
}

/** Such as `4 of 5`. @type {(barrier: Schemas['QueueBarrier'], filling: Schemas['QueueFilling']) => string} */
function progress({ size, contains = [] }, { items, missing = [] }) {
  if (size !== undefined) return `${count(items)} of ${count(size)}`;
  if (contains.length === 0) return plural(items, 'item');
  const isCapped = missing.length === LISTED_MISSING && contains.length > LISTED_MISSING;
  const arrived = Math.min(items, contains.length - missing.length);
  return `${isCapped && arrived > 0 ? 'at most ' : ''}${count(arrived)} of ${count(contains.length)}`;
}

/** Such as `missing: south`. @type {(filling: Schemas['QueueFilling']) => View} */
export function missingItems({ missing = [] }) {
  if (missing.length === 0) return null;
  const names = missing.map((id) => name(id, 40));
  return [
    'missing: ',
    series(missing.length === LISTED_MISSING ? [...names.slice(0, 4), `at least ${LISTED_MISSING - 4} more`] : names),
  ];
}

/** Says what the filling generation waits for, starting with "generation N". @type {(barrier: Schemas['QueueBarrier'], filling: Schemas['QueueFilling']) => View} */
export function fillingSentence(barrier, filling) {
  const { size, contains = [], signals = [], absent = [] } = barrier;
  const conditions = [size ?? 0, contains.length, signals.length, absent.length].filter(Boolean).length;
  const unsent = signals.filter((signal) => !filling.signalled?.includes(signal));
  const missing = missingItems(filling);
  const names = (/** @type {string[]} */ list) => series(list.map((it) => name(it, 40)));
  return [
    [`generation ${filling.generation}: ${progress(barrier, filling)}`, missing && [', ', missing], '.'],
    unsent.length > 0 && [` It waits for the ${unsent.length === 1 ? 'signal' : 'signals'} `, names(unsent), '.'],
    absent.length > 0 && [' It requires the absence of ', names(absent), '.'],
    conditions > 1 && barrier.when === 'any' && ' Any one of its conditions releases it.',
    conditions === 0 && ' It has no condition, so it waits to be opened.',
    filling.deadline && [
      ` Its deadline ${barrier.on_deadline === 'break' ? 'breaks' : 'releases'} it `,
      relativeTime(filling.deadline),
      '.',
    ],
    filling.broken !== undefined && [' The previous generation was broken: “', name(filling.broken, 200), '”.'],
  ];
}

/** The sentence about a queue's dead letters, which links to them. @type {(state: import('./reads.js').QueueState) => View} */
export function deadSentence({ queueName, deadName, dead }) {
  const link = h('a', { href: href(['queues', queueName], { state: 'dead' }) }, plural(dead, 'dead letter'));
  // A queue with another name may also collect the dead letters of other queues.
  return deadName === null || deadName === `${queueName}.dead`
    ? ['It has ', link, '.']
    : ['Its dead-letter queue, ', objectLink('queues', deadName), ', has ', link, '.'];
}
