/** Exclusive and shared locks. */

import { checkOptions, invalid, list, text } from './arguments.js';
import { jsonBody } from './body.js';
import { acquire, run } from './claim/acquire.js';
import type { Block, ClaimTarget } from './claim/acquire.js';
import { Held } from './claim/held.js';
import { Nesting } from './claim/nesting.js';
import { CLAIM, ownerOf } from './claim/request.js';
import type { ClaimOptions } from './claim/request.js';
import { WRITE } from './core.js';
import type { Core, ReadOptions, WriteOptions } from './core.js';
import type * as api from './generated/types.js';
import { configure } from './settings.js';
import type { ConfigureOptions } from './settings.js';
import type { Call } from './transport/call.js';
import { segment, withQuery } from './transport/url.js';
import { watch } from './watch.js';
import type { Watch, WatchOptions } from './watch.js';

export interface LockOptions extends ClaimOptions {
  /** Default: `exclusive`. */
  mode?: 'exclusive' | 'shared' | undefined;
  /** Identifies the holder to other clients and to operators. Default: `PROGRAM@HOST/PID`, unless `session` is set. */
  owner?: string | undefined;
  /** A free-form description of this claim. */
  note?: string | undefined;
  /**
   * The lock whose block waits for this acquire. It and its own enclosing locks then count for deadlock detection, so
   * a cycle fails with `would_deadlock`. Omit it in a task that the block does not await.
   */
  within?: Held | undefined;
}

export type LocksOptions = Omit<LockOptions, 'note'>;

/** A lock's name, optionally with its own mode. */
export type LockName = string | { readonly name: string; readonly mode: 'exclusive' | 'shared' };

function lockTarget(core: Core, names: readonly string[], call: Call, options: LockOptions): ClaimTarget<Held> {
  const nesting = new Nesting(options.within);
  return {
    family: 'locks',
    names,
    call,
    headers: (session) => nesting.headers(session),
    create: (request, grant) => nesting.add(new Held(core, request, grant, options.session), request.lease.id),
  };
}

/** A lock. It is not reentrant: a second claim waits for the first, also within one process. */
export class Lock {
  readonly name: string;
  readonly #core: Core;
  readonly #path: string;

  /** @internal */
  constructor(core: Core, name: string) {
    this.name = name;
    this.#core = core;
    this.#path = `/v1/locks/${segment(name)}`;
  }

  /**
   * Runs `block` while holding the lock, and returns its result. If the lock is lost, the block's `signal`
   * aborts, and the call rejects with a `ClaimLostError` once the block has ended.
   */
  run<T>(block: Block<Held, T>, options: LockOptions = {}): Promise<T> {
    return run(() => this.acquire(options), block, options);
  }

  /** Acquires the lock, or rejects with a `NotAcquiredError`. Release it with `await using` or `release()`. */
  async acquire(options: LockOptions = {}): Promise<Held> {
    checkOptions(options, [...CLAIM, 'mode', 'owner', 'note', 'within']);
    const { mode, note } = options;
    const owner = ownerOf(options);
    const call: Call = { method: 'POST', target: withQuery(`${this.#path}/acquire`, { mode, owner, note }) };
    return acquire(this.#core, lockTarget(this.#core, [this.name], call, options), options);
  }

  /** Returns the holders and the wait queue. */
  show(options: ReadOptions = {}): Promise<api.Lock> {
    return this.#core.read(this.#path, options);
  }

  /** Changes the given settings, and keeps the others unless `reset` names them. */
  configure(settings: api.LockConfigRequest, options: ConfigureOptions<api.LockConfigRequest> = {}): Promise<api.Lock> {
    return configure(this.#core, this.#path, settings, options);
  }

  /**
   * Ends every hold of the lock, whichever client it belongs to. With `maxToken`, it fails instead if any hold has a
   * greater fencing token.
   */
  async break(
    options: WriteOptions & { reason?: string | undefined; maxToken?: number | undefined } = {},
  ): Promise<api.Broken> {
    checkOptions(options, [...WRITE, 'reason', 'maxToken']);
    const target = withQuery(this.#path, { reason: options.reason, max_token: options.maxToken });
    return this.#core.fetch({ method: 'DELETE', target }, options);
  }

  watch(options: WatchOptions = {}): Watch<api.Lock> {
    return watch(this.#core, this.#path, options);
  }
}

/** Several locks that are acquired atomically. They have one fencing token, and losing one loses the claim. */
export class Locks {
  readonly #core: Core;
  readonly #items: readonly { name: string; mode?: string }[];

  /** @internal */
  constructor(core: Core, names: readonly LockName[]) {
    if (list(names, 'the names').length === 0) throw invalid('the names', 'at least one name', names);
    this.#core = core;
    this.#items = names.map((item) => (item instanceof Object ? { ...item } : { name: text(item, 'a name') }));
    for (const { name } of this.#items) segment(name);
  }

  /** Like {@link Lock.run}. */
  run<T>(block: Block<Held, T>, options: LocksOptions = {}): Promise<T> {
    return run(() => this.acquire(options), block, options);
  }

  /** Like {@link Lock.acquire}. */
  async acquire(options: LocksOptions = {}): Promise<Held> {
    checkOptions(options, [...CLAIM, 'mode', 'owner', 'within']);
    const items = this.#items.map((item) => ({ mode: options.mode, ...item }));
    const target = withQuery('/v1/locks', { owner: ownerOf(options) });
    const call: Call = { method: 'POST', target, ...jsonBody({ items }) };
    const names = items.map((item) => item.name);
    return acquire(this.#core, lockTarget(this.#core, names, call, options), options);
  }
}
