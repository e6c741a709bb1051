/** The messages between the client and its keep-alive thread. */

import { hrtime } from 'node:process';
import type { MessagePort } from 'node:worker_threads';
import type { Settings } from '../config.js';
import type { Sighting } from '../transport/affinity.js';
import type { Pipes } from '../transport/credential-files.js';
import type { RenewalResult, Subject } from './keep-alive.js';

export interface ThreadData {
  readonly settings: Settings;
  readonly pipes: Pipes;
  readonly port: MessagePort;
}

/** Both threads send this, so that they stay with the same cluster. */
export interface ClusterReport {
  readonly type: 'cluster';
  readonly sighting: Sighting;
}

export type Command =
  | ClusterReport
  | {
      readonly type: 'start';
      readonly id: number;
      readonly subject: Subject;
      readonly ttl: number;
      readonly delay: number;
    }
  | { readonly type: 'update'; readonly id: number; readonly subject: Subject; readonly delay: number | undefined }
  | { readonly type: 'stop'; readonly id: number };

export type Report = ClusterReport | RenewalReport;

interface RenewalReport {
  readonly type: 'renewal';
  readonly id: number;
  readonly result: RenewalResult;
  readonly stamp: Stamp;
}

/** A moment on the clocks that all threads share. Each thread's `now()` has its own origin. */
export interface Stamp {
  readonly monotonic: number;
  readonly wall: number;
}

export function stamp(): Stamp {
  return { monotonic: Number(hrtime.bigint()) / 1e6, wall: Date.now() };
}

/** Returns the milliseconds since a stamp. If the clocks disagree, the longer time is the safe one. */
export function elapsedSince(earlier: Stamp): number {
  const { monotonic, wall } = stamp();
  return Math.max(monotonic - earlier.monotonic, wall - earlier.wall);
}
