/** Fencing tokens, and the fences that check them for stores that cannot. */

import { integer, invalid, text } from './arguments.js';
import type { Core, ReadOptions, WriteOptions } from './core.js';
import type * as api from './generated/types.js';
import { encode, segment } from './transport/url.js';

/** A claim and the token of its grant. A write with `{ fence }` fails with `fence_stale` once it is not held. */
export interface FencingToken {
  /** The claimed object, such as `locks/deploy`. */
  readonly claim: string;
  readonly token: number;
}

export function checkFence(fence: FencingToken): FencingToken {
  const claim = (fence as Partial<FencingToken> | null | undefined)?.claim;
  if (typeof claim !== 'string' || !/^[a-z]+\/./s.test(claim)) {
    throw invalid('fence', 'the fence of a claim, such as { claim: "locks/deploy", token: 7 }', fence);
  }
  return { claim: text(claim, 'fence.claim'), token: integer(fence.token, 'fence.token') };
}

/** Formats the `If-Held` header. */
export function ifHeld(fences: FencingToken | readonly FencingToken[]): string {
  const all = Array.isArray(fences) ? (fences as FencingToken[]) : [fences as FencingToken];
  if (all.length === 0) throw invalid('fence', 'at least one fencing token', fences);
  const format = ({ claim, token }: FencingToken): string =>
    `${encode(claim, 'fence.claim').replace('%2F', '/')}; token=${token}`;
  return all.map(checkFence).map(format).join(', ');
}

/** Remembers the highest fencing token that an external resource has seen. */
export class Fence {
  readonly name: string;
  readonly #core: Core;
  readonly #path: string;

  /** @internal */
  constructor(core: Core, name: string) {
    this.name = name;
    this.#core = core;
    this.#path = `/v1/fences/${segment(name)}`;
  }

  /** Records `token`, or fails with `fence_stale` if a higher one has been seen. */
  async check(token: number, options: WriteOptions = {}): Promise<api.FencePassed> {
    const target = `${this.#path}/check?token=${integer(token, 'token')}`;
    return this.#core.write({ method: 'POST', target }, options);
  }

  show(options: ReadOptions = {}): Promise<api.Fence> {
    return this.#core.read(this.#path, options);
  }

  delete(options: WriteOptions = {}): Promise<api.Deleted> {
    return this.#core.write({ method: 'DELETE', target: this.#path }, options);
  }
}
