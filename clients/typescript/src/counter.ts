/** Atomic counters. Their values are safe integers. */

import { checkOptions, integer } from './arguments.js';
import { WRITE } from './core.js';
import type { Core, ReadOptions, WriteOptions } from './core.js';
import type * as api from './generated/types.js';
import { segment, withQuery } from './transport/url.js';
import { watch } from './watch.js';
import type { Watch, WatchOptions } from './watch.js';

export interface AddOptions extends WriteOptions {
  /** Fails with `out_of_range`, and adds nothing, if the result would be lower. */
  min?: number | undefined;
  /** Fails with `out_of_range`, and adds nothing, if the result would be higher. */
  max?: number | undefined;
}

export type CounterEvent = Omit<api.Event, 'value'> & { value?: number };

export class Counter {
  readonly name: string;
  readonly #core: Core;
  readonly #path: string;

  /** @internal */
  constructor(core: Core, name: string) {
    this.name = name;
    this.#core = core;
    this.#path = `/v1/counters/${segment(name)}`;
  }

  async add(delta = 1, options: AddOptions = {}): Promise<api.Counted> {
    checkOptions(options, [...WRITE, 'min', 'max']);
    const query = { delta: integer(delta, 'delta', -Infinity), min: options.min, max: options.max };
    return this.#core.fetch({ method: 'POST', target: withQuery(`${this.#path}/add`, query) }, options);
  }

  /** Reserves `count` IDs, from `first` to `last` inclusive. They are unique if the counter is never set back. */
  async reserve(count: number, options: WriteOptions = {}): Promise<{ first: number; last: number }> {
    const { previous, value } = await this.add(integer(count, 'count', 1), options);
    return { first: previous + 1, last: value };
  }

  /** Returns the value, which is 0 if the counter was never written. */
  async get(options: ReadOptions = {}): Promise<number> {
    return (await this.show(options)).value;
  }

  /** Returns the value with its `mod_revision`. */
  show(options: ReadOptions = {}): Promise<api.Counter> {
    return this.#core.read(this.#path, options);
  }

  /** Sets the value. With `ifMatch`, it fails with `revision_mismatch` unless that is the `mod_revision`. */
  async set(value: number, options: WriteOptions & { ifMatch?: number | undefined } = {}): Promise<api.Counted> {
    checkOptions(options, [...WRITE, 'ifMatch']);
    const target = withQuery(this.#path, { if_match: options.ifMatch });
    const body = String(integer(value, 'value', -Infinity));
    return this.#core.fetch({ method: 'PUT', target, headers: { 'content-type': 'application/json' }, body }, options);
  }

  /** Resets the counter to 0. */
  delete(options: WriteOptions = {}): Promise<api.Counted> {
    return this.#core.write({ method: 'DELETE', target: this.#path }, options);
  }

  watch(options: WatchOptions = {}): Watch<api.Counter, CounterEvent> {
    return watch(this.#core, this.#path, options);
  }
}
