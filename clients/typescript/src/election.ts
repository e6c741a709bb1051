/** Leader elections. */

import { checkOptions } from './arguments.js';
import { valueBody } from './body.js';
import { acquire, run } from './claim/acquire.js';
import type { Block, ClaimTarget } from './claim/acquire.js';
import { Held } from './claim/held.js';
import type { Grant } from './claim/held.js';
import { CLAIM } from './claim/request.js';
import type { ClaimOptions, ClaimRequest } from './claim/request.js';
import type { Core, ReadOptions, WriteOptions } from './core.js';
import type * as api from './generated/types.js';
import type { Session } from './session/session.js';
import { segment, withQuery } from './transport/url.js';
import type { ValueInput } from './value.js';
import { watch } from './watch.js';
import type { Watch, WatchOptions } from './watch.js';

export interface CampaignOptions extends ClaimOptions {
  /** What the leader publishes, such as its address. Default: an empty string. */
  value?: ValueInput | undefined;
  /** Candidates with a higher priority, 0 to 255, are elected first. */
  priority?: number | undefined;
  /** Identifies the candidate to other clients and to operators. */
  owner?: string | undefined;
}

/** One term of leadership. Releasing it resigns. */
export class Leadership extends Held {
  readonly #core: Core;
  readonly #target: string;

  /** @internal */
  constructor(core: Core, path: string, request: ClaimRequest, grant: Grant, session?: Session) {
    super(core, request, grant, session);
    this.#core = core;
    this.#target = withQuery(`${path}/proclaim`, { session: request.lease.id, token: this.token });
  }

  /** Publishes a new value as the leader. */
  readonly proclaim = async (value: ValueInput, options: WriteOptions = {}): Promise<void> => {
    this.check();
    await this.#core.write({ method: 'POST', target: this.#target, ...valueBody(value) }, options);
  };
}

export class Election {
  readonly name: string;
  readonly #core: Core;
  readonly #path: string;

  /** @internal */
  constructor(core: Core, name: string) {
    this.name = name;
    this.#core = core;
    this.#path = `/v1/elections/${segment(name)}`;
  }

  /** Runs `block` as the leader, and then resigns. A loss is reported as for a lock. */
  run<T>(block: Block<Leadership, T>, options: CampaignOptions = {}): Promise<T> {
    return run(() => this.campaign(options), block, options);
  }

  /** Becomes the leader, or rejects with a `NotAcquiredError`. Pass `wait: Infinity` to stay a candidate. */
  async campaign(options: CampaignOptions = {}): Promise<Leadership> {
    checkOptions(options, [...CLAIM, 'value', 'priority', 'owner']);
    const { value = '', priority, owner } = options;
    const target: ClaimTarget<Leadership> = {
      family: 'elections',
      names: [this.name],
      call: { method: 'POST', target: withQuery(`${this.#path}/campaign`, { priority, owner }), ...valueBody(value) },
      create: (request, grant) => new Leadership(this.#core, this.#path, request, grant, options.session),
    };
    return acquire(this.#core, target, options);
  }

  /** Returns the leader and its value, or `undefined` if there is none. */
  async leader(options: ReadOptions = {}): Promise<api.Leader | undefined> {
    // eslint-disable-next-line @typescript-eslint/no-unnecessary-condition -- The server sends `null`.
    return (await this.show(options)).leader ?? undefined;
  }

  /** Returns the leader and the candidates. */
  show(options: ReadOptions = {}): Promise<api.Election> {
    return this.#core.read(this.#path, options);
  }

  /** Watches the election. The events `elected`, `proclaimed` and `vacant` describe the leader. */
  watch(options: WatchOptions = {}): Watch<api.Election> {
    return watch(this.#core, this.#path, options);
  }
}
