/** Picks instances of a service from a local copy of the registry. */

import { checkOptions, invalid, list } from '../arguments.js';
import { WAIT_STEP } from '../claim/request.js';
import { now, sleep } from '../clock.js';
import type { CallOptions, Core } from '../core.js';
import { ProtocolError, isProblem } from '../errors.js';
import type * as api from '../generated/types.js';
import { LocalCopy } from '../local-copy.js';
import { warn } from '../log.js';
import { revisionOf } from '../transport/call.js';
import type { Call } from '../transport/call.js';
import { withQuery } from '../transport/url.js';

export interface LocalPickOptions {
  /** Default: the service's `strategy` setting, else `round_robin`. `weighted` picks at random in proportion to the weights. */
  strategy?: 'round_robin' | 'random' | 'weighted' | undefined;
  /** Prefers this zone, and uses the others if it has no instance. */
  zone?: string | undefined;
  /** The IDs of instances to skip, such as one that has just failed. */
  exclude?: readonly string[] | undefined;
}

const STRATEGIES = ['round_robin', 'random', 'weighted'] as const;

/** The least time between two polls. It combines the changes of a busy service. */
const POLL_INTERVAL = 100;

/** The healthy instances of a service. The copy outlasts an outage of the cluster. */
export class Resolver extends LocalCopy {
  readonly #core: Core;
  readonly #name: string;
  readonly #target: string;
  readonly #options: CallOptions;
  #instances: readonly api.Instance[] = [];
  #isDegraded = false;
  #strategy: LocalPickOptions['strategy'];
  #hasWarned = false;
  #turn = Math.floor(Math.random() * 2 ** 16);

  /** @internal */
  constructor(core: Core, name: string, target: string, options: CallOptions) {
    super(`the resolver of services/${name}`);
    this.#name = name;
    this.#core = core;
    this.#target = target;
    this.#options = options;
  }

  get instances(): readonly api.Instance[] {
    this.checkOpen();
    return this.#instances;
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
    const usable = this.instances.filter(({ id, weight }) => weight > 0 && !exclude.includes(id));
    const nearby = zone === undefined ? [] : usable.filter((instance) => instance.zone === zone);
    const candidates = nearby.length > 0 ? nearby : usable;
    if (strategy === undefined) this.#warnOfWeights(candidates);
    switch (strategy) {
      case undefined:
      case 'round_robin':
        return candidates[this.#turn++ % candidates.length];
      case 'random':
        return candidates[Math.floor(Math.random() * candidates.length)];
      case 'weighted': {
        let ticket = Math.random() * candidates.reduce((total, { weight }) => total + weight, 0);
        return candidates.find(({ weight }) => (ticket -= weight) < 0);
      }
      default:
        throw invalid('strategy', '"round_robin", "random" or "weighted"', strategy);
    }
  }

  #warnOfWeights(candidates: readonly api.Instance[]): void {
    if (this.#hasWarned || candidates.every(({ weight }) => weight === candidates[0]?.weight)) return;
    this.#hasWarned = true;
    warn(
      `the instances of services/${this.#name} have unequal weights, which the default strategy round_robin ignores: ` +
        "set the service's strategy to weighted, or pass a strategy to pick",
    );
  }

  /** Long-polls the list, because a watch of an older server ignores `protect`. @internal */
  protected override async follow(signal: AbortSignal): Promise<void> {
    const { affinity } = this.#core.transport;
    let { switched } = affinity;
    for (let after: number | undefined; ;) {
      if (switched.aborted) [after, switched] = [undefined, affinity.switched];
      const started = now();
      const wait = after === undefined ? 0 : WAIT_STEP;
      const call: Call = { method: 'GET', target: withQuery(this.#target, { after }), wait, background: true };
      try {
        const reply = await this.#core.send<api.ServiceInstances | undefined>(call, { ...this.#options, signal }, [
          switched,
        ]);
        if (reply.data && !Array.isArray(reply.data.items)) throw new ProtocolError('the service has no items');
        if (reply.data) [this.#instances, this.#isDegraded] = [reply.data.items, reply.data.degraded];
        if (reply.data) this.#strategy = STRATEGIES.find((known) => known === reply.data?.strategy);
        after = revisionOf(reply) ?? reply.data?.revision ?? after;
        this.updated(after ?? 0, reply.data !== undefined);
      } catch (error) {
        if (switched.aborted) continue;
        if (!isProblem(error, 'service_not_found')) throw error;
        const hasChanged = after === undefined || this.#instances.length > 0;
        [this.#instances, this.#isDegraded] = [[], false];
        after = Number(error.problem['revision'] ?? 0);
        this.updated(after, hasChanged);
      }
      await sleep(Math.max(started + POLL_INTERVAL - now(), 0), [this.#core.closing, signal], true);
    }
  }
}
