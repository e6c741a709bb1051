/**
 * Keeps a client with a single URL away from a silent node behind it (ADR 0069).
 *
 * The client cannot tell which node has an unanswered request. So when a member falls silent, it repeats all open
 * attempts. For a while, it then sends requests only on connections that have just responded to a probe.
 */

import { platform } from '#platform';
import { onAbort } from '../abort.js';
import { now } from '../clock.js';
import type { Exchange, HttpRequest, HttpResponse, Pool } from '../platform/platform.js';
import { header } from './call.js';
import type { Route } from './endpoints.js';
import { RenewalSlots } from './renewal-slots.js';

/** How long connections are checked after the last sign of a silent node. */
const CHECK_PERIOD = 30_000;
/** How long checks are skipped after they have proved too slow to tell the nodes apart. */
const CHECK_PAUSE = 10_000;
const MIN_PATIENCE = 100;
const MAX_PATIENCE = 1000;
/** More checks at once would delay each other, time out, and open ever more connections. */
const MAX_CHECKS = 32;
/**
 * How long a lane's successful renewal replaces the check for the next one. Otherwise `MAX_CHECKS` would limit a client
 * to 32 renewals per round trip.
 */
const RENEWAL_PROOF = 1000;
const SEARCH_WIDTH = 8;
/** A search this soon after another means that the URL is slow or down as a whole. */
const SEARCH_PAUSE = 10_000;

/** A pool that one attempt uses at a time, so that its request gets the connection that its probe has left idle. */
export interface Lane {
  readonly route: Route;
  readonly pool: Pool;
  readonly address: number;
  readonly tlsVersion: number;
  /** When its last request succeeded, if that was a renewal. */
  readonly renewed?: number | undefined;
}

function isRenewal(request: HttpRequest): boolean {
  return /\/renew(\?|$)/.test(request.target);
}

/** Sends a request that needs neither credentials nor a leader. */
export function sendProbe(pool: Pool): Exchange {
  return pool.send({ method: 'GET', target: '/livez', headers: {}, body: undefined, stream: false, background: true });
}

async function probeWithin(pool: Pool, patience: number, signal: AbortSignal): Promise<HttpResponse | undefined> {
  const probe = sendProbe(pool);
  let isOver = false;
  const cancel = (): void => {
    if (!isOver) probe.cancel();
  };
  // After the event loop was blocked, timers fire before the responses that have arrived meanwhile are read.
  const timer = setTimeout(() => void platform.nextTurn().then(cancel), patience);
  platform.unref(timer);
  const stopListening = onAbort([signal], cancel);

  const response = await probe.response.catch(() => undefined);
  isOver = true;
  clearTimeout(timer);
  stopListening();
  return response;
}

export class Balancer {
  /** Each function ends the open attempts of one route. */
  readonly busyRoutes = new Set<() => void>();
  readonly #reconnect: () => void;
  readonly #current: () => Route;
  readonly #callChecks = new RenewalSlots(MAX_CHECKS);
  /** Renewals have their own slots, so that the caller cannot occupy them. */
  readonly #renewalChecks = new RenewalSlots(MAX_CHECKS);
  #restarted = -Infinity;
  #checksUntil = -Infinity;
  #pausedUntil = -Infinity;
  #searched = -Infinity;
  #patience = MIN_PATIENCE;
  /** When a check or a renewal last succeeded on a lane. */
  #succeeded = -Infinity;

  constructor(current: () => Route, reconnect: () => void) {
    this.#current = current;
    this.#reconnect = reconnect;
  }

  get isChecking(): boolean {
    return now() < this.#checksUntil && now() >= this.#pausedUntil;
  }

  /** Acts on `Coracle-Silent: ID; ms=N`. */
  noteReport(response: HttpResponse): void {
    const age = header(response, 'coracle-silent')?.match(/;\s*ms=(\d+)\s*(;|$)/)?.[1];
    if (age !== undefined) this.noteSilence(now() - Number(age));
  }

  /** Starts or prolongs the checks. Repeats all open attempts, unless they were checked after the silence began. */
  noteSilence(since: number): void {
    const isKnown = now() < this.#checksUntil && this.#restarted > since;
    if (now() >= this.#checksUntil) this.#patience = MIN_PATIENCE;
    this.#checksUntil = now() + CHECK_PERIOD;
    if (isKnown) return;

    this.#restarted = now();
    this.#pausedUntil = -Infinity;
    this.#reconnect();
    for (const abandon of this.busyRoutes) abandon();
  }

  /** Returns how many connections a search for a node that responds may open. */
  startSearch(): number {
    const previous = this.#searched;
    this.#searched = now();
    return now() < previous + SEARCH_PAUSE ? 1 : SEARCH_WIDTH;
  }

  /** Sends a request on a connection that has just responded, or else on the route's own pool. */
  sendChecked(route: Route, request: HttpRequest, isWait: boolean): Exchange {
    const cancelled = new AbortController();
    let exchange: Exchange | undefined;
    const send = async (): Promise<HttpResponse> => {
      const lane = await this.#laneFor(request, cancelled.signal, isWait);
      let renewed: number | undefined;
      try {
        cancelled.signal.throwIfAborted();
        exchange = (lane ?? route).pool.send(request);
        const response = await exchange.response;
        if (lane && isRenewal(request) && response.status < 300) {
          renewed = now();
          this.#succeeded = renewed;
        }
        return response;
      } finally {
        if (lane) {
          // A lane that has renewed outlasts a failover.
          const owner = renewed === undefined ? lane.route : this.#current();
          owner.returnLane({ ...lane, renewed });
        }
      }
    };

    return {
      response: send(),
      receivedBytes: () => exchange?.receivedBytes() ?? 0,
      maybeSent: () => exchange?.maybeSent() ?? false,
      cancel() {
        cancelled.abort();
        exchange?.cancel();
      },
    };
  }

  async #laneFor(request: HttpRequest, signal: AbortSignal, isWait: boolean): Promise<Lane | undefined> {
    const slots = isRenewal(request) ? this.#renewalChecks : this.#callChecks;
    let leave: (() => void) | undefined;
    await new Promise<void>((admit) => {
      leave = slots.take({ deadline: now(), patience: Infinity }, admit);
    });

    try {
      if (signal.aborted || !this.isChecking) return undefined;
      const route = this.#current();
      const renewedLane = isRenewal(request) ? route.takeRenewedLane(now() - RENEWAL_PROOF) : undefined;
      return renewedLane ?? (await this.checkedLane(route, signal, isWait || request.stream));
    } finally {
      leave?.();
    }
  }

  /**
   * Returns a lane that has just responded. Gives up if a probe fails, or all are too slow. No probe is too slow for a
   * wait or stream, which would stay at a silent node for its whole length.
   */
  async checkedLane(route: Route, signal: AbortSignal, isWait = false): Promise<Lane | undefined> {
    const began = now();
    let patience = this.#patience;
    for (let lane = route.takeLane(began - RENEWAL_PROOF); ; lane = route.newLane(lane.address + 1)) {
      const started = now();
      const response = await probeWithin(lane.pool, patience, signal);
      const took = now() - started;
      if (response) {
        // It falls only gradually, because a busy node responds to some checks at once.
        this.#patience = Math.min(Math.max(3 * took, 0.9 * this.#patience, MIN_PATIENCE), MAX_PATIENCE);
        this.#succeeded = now();
        route.preferAddress(lane.address);
        this.noteReport(response);
        return lane;
      }

      lane.pool.retire();
      // A timer can fire somewhat early.
      if (signal.aborted || took < patience / 2) return undefined;
      const isLast = patience > MAX_PATIENCE && !isWait;
      patience = this.#noteTimeout(patience, began, isLast);
      if (isLast || !this.isChecking) return undefined;
    }
  }

  /** Returns the limit for the next check of an attempt that `began` at that time. */
  #noteTimeout(limit: number, began: number, isLast: boolean): number {
    if (this.#succeeded < began) {
      // The whole URL may be slow, which all attempts learn together.
      this.#patience = Math.min((this.#patience * 4) / 3, MAX_PATIENCE);
      if (isLast) this.#pausedUntil = now() + CHECK_PAUSE;
    }
    return Math.max((limit * 4) / 3, this.#patience);
  }
}
