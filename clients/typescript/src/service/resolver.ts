/** Picks instances of a service from a local copy of the registry. */

import { checkOptions, invalid, list } from '../arguments.js';
import type { CallOptions, Core } from '../core.js';
import type * as api from '../generated/types.js';
import { LocalCopy } from '../local-copy.js';
import { follow } from '../stream.js';
import type { Frame } from '../stream.js';
import { WatchReader } from '../watch.js';
import type { Update } from '../watch.js';
import { Picker, STRATEGIES } from './picker.js';

export interface LocalPickOptions {
  /**
   * Default: the service's `strategy` setting, else `weighted` if the weights differ, and `round_robin` if not.
   * `weighted` picks at random in proportion to the weights.
   */
  strategy?: 'round_robin' | 'random' | 'weighted' | undefined;
  /** Prefers this zone, and uses the others if it has no instance. */
  zone?: string | undefined;
  /** The IDs of instances to skip, such as one that has just failed. The pick is then random, and takes no turn. */
  exclude?: readonly string[] | undefined;
}

/** Also keeps what the frames of a watch report about the service as a whole. */
class ServiceReader extends WatchReader<api.Instance, ServiceEvent> {
  degraded = false;
  strategy: unknown;

  override read(frame: Frame): Update<api.Instance, ServiceEvent> | undefined {
    const { type } = frame;
    if (type === 'snapshot' || type === 'change') this.degraded = frame['degraded'] === true;
    if (type === 'snapshot') this.strategy = frame['strategy'];
    return super.read(frame);
  }
}

/** An instance's event has its new state, or no `value` if it has left the watched set. */
type ServiceEvent = Omit<api.Event, 'value'> & { value?: api.Instance };

/** The healthy instances of a service. The copy outlasts an outage of the cluster. */
export class Resolver extends LocalCopy {
  readonly #core: Core;
  readonly #target: string;
  readonly #options: CallOptions;
  readonly #instances = new Map<string, api.Instance>();
  readonly #all = new Picker();
  readonly #zones = new Map<string, Picker>();
  #sorted: readonly api.Instance[] | undefined;
  #isDegraded = false;
  #strategy: LocalPickOptions['strategy'];

  /** @internal */
  constructor(core: Core, name: string, target: string, options: CallOptions) {
    super(`the resolver of services/${name}`);
    this.#core = core;
    this.#target = target;
    this.#options = options;
  }

  /** The instances, ordered by ID. */
  get instances(): readonly api.Instance[] {
    this.checkOpen();
    return (this.#sorted ??= [...this.#instances.values()].sort((a, b) => (a.id < b.id ? -1 : 1)));
  }

  /** Whether too few instances are healthy, so that the service's `protect` setting includes the others. */
  get isDegraded(): boolean {
    return this.#isDegraded;
  }

  /** Returns an instance to call, or `undefined` if there is none. It sends no request. */
  pick(options: LocalPickOptions = {}): api.Instance | undefined {
    checkOptions(options, ['strategy', 'zone', 'exclude']);
    const { strategy = this.#strategy, zone } = options;
    const exclude = list(options.exclude ?? [], 'exclude');
    this.checkOpen();
    if (strategy !== undefined && !STRATEGIES.includes(strategy)) {
      throw invalid('strategy', '"round_robin", "random" or "weighted"', strategy);
    }
    const preferred = zone === undefined ? undefined : this.#zones.get(zone);
    return preferred?.pick(strategy, exclude) ?? this.#all.pick(strategy, exclude);
  }

  /** Replaces one instance, or removes it. */
  #set(id: string, instance: api.Instance | undefined): void {
    const oldZone = this.#instances.get(id)?.zone;
    if (oldZone !== undefined && oldZone !== instance?.zone) {
      this.#zones.get(oldZone)?.set(id, undefined);
      if (this.#zones.get(oldZone)?.size === 0) this.#zones.delete(oldZone);
    }
    if (instance?.zone !== undefined) {
      const picker = this.#zones.get(instance.zone) ?? new Picker();
      this.#zones.set(instance.zone, picker);
      picker.set(id, instance);
    }
    this.#all.set(id, instance);
    if (instance) this.#instances.set(id, instance);
    else this.#instances.delete(id);
    this.#sorted = undefined;
  }

  #replace(items: readonly api.Instance[], { degraded, strategy }: { degraded: boolean; strategy?: unknown }): void {
    const ids = new Set(items.map(({ id }) => id));
    for (const id of this.#instances.keys()) if (!ids.has(id)) this.#set(id, undefined);
    for (const instance of items) this.#set(instance.id, instance);
    this.#isDegraded = degraded;
    this.#strategy = STRATEGIES.find((known) => known === strategy);
  }

  /** Returns when the settings have changed, because only a new snapshot has the strategy. @internal */
  protected override async follow(signal: AbortSignal): Promise<void> {
    const reader = new ServiceReader({});
    const source = { target: this.#target, reader, background: true };
    for await (const update of follow(this.#core, source, { ...this.#options, signal })) {
      if (update.type === 'reconnecting') this.interrupted(update.error);
      if (update.type === 'reconnecting' || update.type === 'gap') continue;
      if (update.type === 'snapshot') this.#replace(update.items, reader);
      if (update.type === 'change') {
        if (update.events.some(({ op }) => op === 'configured' || op === 'reset')) return;
        for (const { item, value } of update.events) if (item !== undefined) this.#set(item, value);
        this.#isDegraded = reader.degraded;
      }
      this.updated(update.revision, update.type === 'snapshot' || update.type === 'change');
    }
  }
}
