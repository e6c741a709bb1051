/** A local copy of the keys under a prefix. */

import { text } from './arguments.js';
import type { Core } from './core.js';
import type { Entry, KvEvent } from './kv.js';
import { LocalCopy } from './local-copy.js';
import { follow } from './stream.js';
import type { StreamOptions } from './stream.js';
import type { Value } from './value.js';
import { WatchReader } from './watch.js';

/**
 * Maps full keys to their values. It always shows the state at one revision, and keeps it during an outage.
 * Read several keys without an `await` in between to get them from the same revision.
 */
export class Mirror extends LocalCopy implements Iterable<[string, Value]> {
  readonly #core: Core;
  readonly #target: string;
  readonly #options: StreamOptions;
  #values = new Map<string, Value>();

  /** @internal */
  constructor(core: Core, target: string, options: StreamOptions) {
    super(`the mirror of ${target}`);
    this.#core = core;
    this.#target = target;
    this.#options = options;
  }

  get size(): number {
    return this.#current().size;
  }

  get(key: string): Value | undefined {
    return this.#current().get(text(key, 'the key'));
  }

  has(key: string): boolean {
    return this.get(key) !== undefined;
  }

  keys(): IterableIterator<string> {
    return this.#current().keys();
  }

  values(): IterableIterator<Value> {
    return this.#current().values();
  }

  [Symbol.iterator](): IterableIterator<[string, Value]> {
    return this.#current().entries();
  }

  #current(): Map<string, Value> {
    this.checkOpen();
    return this.#values;
  }

  /** @internal */
  protected override async follow(signal: AbortSignal): Promise<void> {
    const source = { target: this.#target, reader: new WatchReader<Entry, KvEvent>({}), background: true };
    for await (const update of follow(this.#core, source, { ...this.#options, signal })) {
      if (update.type === 'reconnecting') this.interrupted(update.error);
      if (update.type === 'reconnecting' || update.type === 'gap') continue;
      if (update.type === 'snapshot') this.#values = new Map(update.items.map(({ key, value }) => [key, value]));
      for (const event of update.type === 'change' ? update.events : []) {
        if (event.op === 'put') this.#values.set(event.key, event.value);
        else if ((event.op as string) === 'delete') this.#values.delete(event.key);
      }
      this.updated(update.revision, update.type === 'snapshot' || update.type === 'change');
    }
  }
}
