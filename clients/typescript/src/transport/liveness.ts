/** Judges once, for all calls, waits and streams of a route, whether its node still responds (ADR 0065). */

import { platform } from '#platform';
import { now, sleep } from '../clock.js';
import type { Exchange, HttpResponse } from '../platform/platform.js';
import { CLUSTER_HEADER, areDifferentClusters } from './affinity.js';
import { header } from './call.js';
import type { Route } from './endpoints.js';

/** How long a node may be quiet before it is probed, and how long that probe may take before the others are probed. */
export const PROBE_INTERVAL = 1000;
/** Responses that arrive together must count together, as they do after a pause of this process. */
const VERDICT_DELAY = 200;
/** How long the probes of one round may take. */
const ROUND = 6000;

/** What a verdict needs from the choice of endpoints. */
export interface Alternatives {
  /** Returns a new route to each other endpoint, or to the only one, which may be a load balancer. */
  candidates(suspect: Route): Route[];
  leaveSilent(silent: Route, next: Route): void;
}

export class Liveness {
  /** How many responses and parts of streams have arrived. */
  responses = 0;
  /** The node is not probed before this time. */
  trustedUntil = 0;
  readonly #route: Route;
  readonly #alternatives: Alternatives;
  readonly #pending = new Set<() => void>();
  #quietSince = 0;
  #isMonitored = false;

  constructor(route: Route, alternatives: Alternatives) {
    this.#route = route;
    this.#alternatives = alternatives;
  }

  noteResponse(): void {
    this.responses++;
    this.#quietSince = now();
  }

  /** Counts a request as pending until the result is called. `onSilent` must end it, so that it is repeated elsewhere. */
  track(onSilent: () => void): () => void {
    if (this.#pending.size === 0) this.#quietSince = now();
    this.#pending.add(onSilent);
    if (!this.#isMonitored) {
      this.#isMonitored = true;
      // It rejects when the client is closed.
      this.#monitor().catch(() => undefined);
    }
    return () => this.#pending.delete(onSilent);
  }

  async #monitor(): Promise<void> {
    while (this.#pending.size > 0) {
      const left = Math.max(this.#quietSince + PROBE_INTERVAL, this.trustedUntil) - now();
      if (left > 0) {
        await sleep(left, [this.#route.network.closed], true);
        continue;
      }
      const next = await this.#judge();
      if (!next) continue;
      this.#alternatives.leaveSilent(this.#route, next);
      for (const onSilent of this.#pending) onSilent();
      this.#pending.clear();
    }
    this.#isMonitored = false;
  }

  /**
   * Returns a route to a node that responds although this one does not. Silence alone is no reason to move: if every
   * node is slow, or this process is, repeating the requests elsewhere would only add load.
   */
  async #judge(): Promise<Route | undefined> {
    const { responses } = this;
    const round = new AbortController();
    const signals = [this.#route.network.closed, round.signal];
    const probes: Exchange[] = [];
    let candidates: Route[] = [];
    let responsive: Route | undefined;
    let next: Route | undefined;
    const found = new AbortController();
    // A probe that fails proves nothing, and the request that it stands for has its own time limit.
    const probe = async (route: Route): Promise<HttpResponse> => {
      const request = { method: 'GET', target: '/livez', headers: {}, body: undefined };
      const exchange = route.pool.send({ ...request, stream: false, background: true });
      probes.push(exchange);
      return exchange.response;
    };
    const pause = (delay: number, signal?: AbortSignal): Promise<void> =>
      sleep(delay, [...signals, signal], true).catch(() => undefined);
    const isCleared = (): boolean => this.responses !== responses || this.#route.network.closed.aborted;

    probe(this.#route).then(
      () => {
        this.noteResponse();
        round.abort();
      },
      () => undefined,
    );
    await pause(PROBE_INTERVAL);
    if (!isCleared()) {
      candidates = this.#alternatives.candidates(this.#route);
      for (const candidate of candidates) {
        probe(candidate).then(
          (response) => {
            if (!this.#isFromCluster(response)) return;
            responsive ??= candidate;
            found.abort();
          },
          () => undefined,
        );
      }
      await pause(ROUND - PROBE_INTERVAL, found.signal);
    }
    if (responsive) {
      await pause(VERDICT_DELAY);
      // After the event loop was blocked, timers fire before the responses that have arrived meanwhile are read.
      await platform.nextTurn();
      if (!isCleared()) next = responsive;
    }
    for (const exchange of probes) exchange.cancel();
    for (const candidate of candidates) if (candidate !== next) candidate.retire();
    if (this.#route.network.closed.aborted) this.#pending.clear();
    return next;
  }

  /** A proxy or web server can respond too, but not with a revision. */
  #isFromCluster(response: HttpResponse): boolean {
    if (response.status !== 200 || header(response, 'coracle-revision') === undefined) return false;
    const chosen = this.#route.network.affinity.header;
    const seen = header(response, CLUSTER_HEADER);
    return chosen === undefined || !seen || !areDifferentClusters(chosen, seen);
  }
}
