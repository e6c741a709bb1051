/** Groups: sets of live members that divide work among them. */

import { checkOptions, integer } from './arguments.js';
import { waitEnd, waitStep } from './claim/request.js';
import type { WaitOptions } from './claim/request.js';
import { now } from './clock.js';
import { CALL, READ } from './core.js';
import type { Core, ReadOptions, WriteOptions } from './core.js';
import { NotAcquiredError } from './errors.js';
import type * as api from './generated/types.js';
import { Membership } from './membership.js';
import type { JoinOptions } from './membership.js';
import type { Call } from './transport/call.js';
import { segment, withQuery } from './transport/url.js';
import { watch } from './watch.js';
import type { Watch, WatchOptions } from './watch.js';

export class Group {
  readonly name: string;
  readonly #core: Core;
  readonly #path: string;

  /** @internal */
  constructor(core: Core, name: string) {
    this.name = name;
    this.#core = core;
    this.#path = `/v1/groups/${segment(name)}`;
  }

  /** Joins as the member `id`, and rejoins whenever its session is lost. `signal` cancels only this call. */
  join(id: string, options: JoinOptions = {}): Promise<Membership> {
    return Membership.start(this.#core, this.name, id, options);
  }

  /** Returns the members, and with `slots` each member's share of that many slots. */
  async show(options: ReadOptions & { slots?: number | undefined } = {}): Promise<api.Group> {
    checkOptions(options, [...READ, 'slots']);
    return this.#core.fetch({ method: 'GET', target: withQuery(this.#path, { slots: options.slots }) }, options);
  }

  /** Waits until the group has at least `size` members, or rejects with a `NotAcquiredError` after `wait`. */
  async waitForSize(size: number, options: WaitOptions = {}): Promise<api.Group> {
    checkOptions(options, [...CALL, 'wait']);
    const end = waitEnd(options);
    const target = withQuery(this.#path, { min: integer(size, 'size', 1) });
    do {
      const call: Call = { method: 'GET', target, wait: Math.max(waitStep(end), 1) };
      const { data } = await this.#core.send<api.Group | undefined>(call, options);
      if (data && data.size >= size) return data;
    } while (now() < end);
    throw new NotAcquiredError(`groups/${this.name} has fewer than ${size} members after wait`, {});
  }

  /** Removes a member, whichever client it belongs to. That member does not rejoin. */
  async remove(id: string, options: WriteOptions = {}): Promise<api.Left> {
    return this.#core.write({ method: 'DELETE', target: `${this.#path}/members/${segment(id, 'id')}` }, options);
  }

  watch(options: WatchOptions = {}): Watch<api.Group> {
    return watch(this.#core, this.#path, options);
  }
}
