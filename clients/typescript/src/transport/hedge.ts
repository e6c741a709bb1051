/** Sends a renewal to further nodes if the first is slow, because a failover after a timeout could be too late. */

import { platform } from '#platform';
import { now } from '../clock.js';
import { ClosedError } from '../errors.js';
import type { Call, Failure, Reply } from './call.js';
import type { Route } from './endpoints.js';
import { settlesEarlierAttempts } from './response.js';
import type { Transport } from './transport.js';

const SUPERSEDED = new ClosedError('the renewal is no longer needed');

/** How long a renewal waits before it is also sent elsewhere, while the cluster responds quickly. */
const HEDGE_DELAY = 1000;
/** Limits a renewal with all its hedges, whose growing pauses would delay other renewals. */
const RENEWAL_TIMEOUT = 15_000;
/** How often to check whether a hedge is due, because what waits for the renewal can change. */
const CHECK_INTERVAL = 50;

/** Sends one renewal at a time, and remembers how slow the cluster is. */
export class Hedger {
  readonly #transport: Transport;
  /** How long the last successful request took. */
  #lastResponse = 0;

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /**
   * Renews something whose shortest TTL is `ttl`. Resolves with the first reply or final rejection, with the last failure
   * once no request is open, or with `undefined` if the transport is closed. `validity` returns the least validity
   * that anything which waits for the renewal has left.
   */
  send(call: Call, ttl: number, validity: () => number): Promise<Reply | Failure | undefined> {
    const transport = this.#transport;
    const { endpoints } = transport;
    const superseded = new AbortController();
    const signals = [superseded.signal, transport.closed];
    const deadline = now() + Math.min(Math.max(ttl, transport.attemptTimeout), RENEWAL_TIMEOUT);

    let resolve: (outcome: Reply | Failure | undefined) => void;
    let current = endpoints.current;
    let open = 0;
    let lastSent = 0;

    const timer = setInterval(() => {
      if (now() >= deadline || now() - lastSent < this.#delay(ttl, open, validity())) return;
      const hasMoved = endpoints.current !== current;
      current = endpoints.current;
      void start(hasMoved ? current : endpoints.next);
    }, CHECK_INTERVAL);
    platform.unref(timer);

    const start = async (route: Route): Promise<void> => {
      const sent = now();
      lastSent = sent;
      open++;
      const timeout = Math.max(deadline - sent, 1);
      const outcome = await transport.attempt(call, { route, timeout, signals }).catch(() => undefined);
      open--;
      if (superseded.signal.aborted) return;

      if (outcome?.ok) {
        this.#lastResponse = now() - sent;
        route.network.lastResponse = this.#lastResponse;
        if (route.number > current.number) endpoints.failOver(current);
      } else if (outcome && open > 0 && !settlesEarlierAttempts(outcome)) {
        return;
      }

      clearInterval(timer);
      superseded.abort(SUPERSEDED);
      resolve(outcome);
    };

    return new Promise((finish) => {
      resolve = finish;
      void start(current);
    });
  }

  /**
   * Returns the pause before the next hedge. Hedging sooner than a slow cluster responds would only add to its load,
   * unless the validity is running out.
   */
  #delay(ttl: number, open: number, validity: number): number {
    const usual = Math.min(HEDGE_DELAY, ttl / 12);
    // While a member is silent, a proxy may choose it for any request.
    const doublings = this.#transport.endpoints.balancer?.needsProof ? 0 : open - 1;
    const delay = Math.max(usual, 2 * this.#lastResponse) * 2 ** doublings;
    return validity > 0 ? Math.max(usual, Math.min(delay, validity)) : delay;
  }
}
