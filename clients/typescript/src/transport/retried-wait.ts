/** Gives each retry of a waiting request only the time that is left, so that a failover does not restart the wait. */

import { now } from '../clock.js';
import type { Call, Failure } from './call.js';

export class RetriedWait {
  readonly #end: number;
  /** The attempts that the cluster may have recorded under the call's idempotency key. */
  readonly #undecided: Call[] = [];
  /** Whether an older server has rejected the key because the wait differs. */
  #isFixed = false;

  /** `end` is when the call's wait ends. */
  constructor(end: number) {
    this.#end = end;
  }

  /** Records that `call` has failed. Returns an earlier attempt if that must be repeated exactly instead. */
  fallBack(call: Call, failure: Failure): Call | undefined {
    if (failure.problem?.code === 'idempotency_key_reused') {
      this.#isFixed = true;
      return this.#undecided.shift();
    }
    if (!this.#isFixed && failure.effect === 'unknown') this.#undecided.push(call);
    return undefined;
  }

  /** Returns the retry of `call`. It always waits, because only then does it keep its position in a wait queue. */
  shorten(call: Call): Call {
    return this.#isFixed ? call : { ...call, wait: Math.max(this.#end - now(), 1) };
  }
}
