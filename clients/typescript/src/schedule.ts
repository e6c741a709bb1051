/** Schedules, which send a message to a queue or a topic at set times, once per cluster. */

import { jsonBody } from './body.js';
import type { Core, ReadOptions, WriteOptions } from './core.js';
import { InvalidError } from './errors.js';
import type * as api from './generated/types.js';
import { Queue } from './queue/queue.js';
import { segment } from './transport/url.js';
import { watch } from './watch.js';
import type { Watch, WatchOptions } from './watch.js';

/** A schedule. Its messages have the headers `schedule`, `schedule-run` and `schedule-time`. */
export class Schedule {
  readonly name: string;
  readonly #core: Core;
  readonly #path: string;

  /** @internal */
  constructor(core: Core, name: string) {
    this.name = name;
    this.#core = core;
    this.#path = `/v1/schedules/${segment(name)}`;
  }

  /**
   * Creates or replaces the schedule. It needs one of `cron`, `every` and `at`. Repeating the call changes nothing, so
   * every instance can make it at startup.
   */
  async configure(
    settings: Omit<api.ScheduleConfigRequest, 'at'> & { at?: Date | string | undefined },
    options: WriteOptions = {},
  ): Promise<api.Schedule> {
    return this.#core.write({ method: 'PUT', target: this.#path, ...jsonBody(settings) }, options);
  }

  /** Returns the settings, the next times and the recent runs. */
  show(options: ReadOptions = {}): Promise<api.Schedule> {
    return this.#core.read(this.#path, options);
  }

  /** Reads the schedule, and returns the queue that gets its messages. */
  async queue(options: ReadOptions = {}): Promise<Queue> {
    const { queue } = (await this.show(options)).config;
    if (queue === undefined) throw new InvalidError(`schedules/${this.name} has no queue: subscribe to its topic`);
    return new Queue(this.#core, queue);
  }

  /** Stops firing. Messages that were already sent stay in the queue. */
  pause(options: WriteOptions = {}): Promise<api.Schedule> {
    return this.#core.write({ method: 'POST', target: `${this.#path}/pause` }, options);
  }

  /** Continues after {@link pause}, without firing the times of the pause. */
  resume(options: WriteOptions = {}): Promise<api.Schedule> {
    return this.#core.write({ method: 'POST', target: `${this.#path}/resume` }, options);
  }

  /** Runs the schedule now, in addition to its due times. */
  trigger(options: WriteOptions = {}): Promise<api.ScheduleTriggered> {
    return this.#core.write({ method: 'POST', target: `${this.#path}/trigger` }, options);
  }

  /** Deletes the schedule, but not the messages that it has sent. */
  delete(options: WriteOptions = {}): Promise<api.Deleted> {
    return this.#core.write({ method: 'DELETE', target: this.#path }, options);
  }

  watch(options: WatchOptions = {}): Watch<api.Schedule> {
    return watch(this.#core, this.#path, options);
  }
}
