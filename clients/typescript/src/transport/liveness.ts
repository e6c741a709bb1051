/**
 * Judges once, for all calls, waits and streams of a route, whether its node still responds
 * (`docs/internals/design/clients.md`).
 */

import { platform } from '#platform';
import { now, sleep } from '../clock.js';
import type { Exchange, HttpResponse } from '../platform/platform.js';
import { CLUSTER_HEADER, areDifferentClusters } from './affinity.js';
import { SEARCH_INTERVAL, sendProbe } from './balancer.js';
import type { Balancer } from './balancer.js';
import { header } from './call.js';
import type { Route } from './endpoints.js';

/** The probe interval while the cluster responds quickly. */
export const PROBE_INTERVAL = 1000;
/** How long the other nodes have to respond to their probes. */
const SEARCH_TIMEOUT = 5000;
/** Responses that arrive together must count together, as they do after a pause of this process. */
const VERDICT_DELAY = 200;
/** Slow responses vary widely, so a single URL gets this multiple of the time that the other probe took. */
const VERDICT_FACTOR = 6;
const MAX_VERDICT_DELAY = 2000;

/** What a verdict needs from the choice of endpoints. */
export interface Alternatives {
  /** Only a client with a single URL has one. */
  readonly balancer: Balancer | undefined;
  /** Returns a new route to each other endpoint, or to the only one, which may be a load balancer. */
  candidates(suspect: Route): Route[];
  leaveSilent(silent: Route, next: Route): void;
}

export class Liveness {
  /** How many responses and parts of streams have arrived. */
  responses = 0;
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

  /** Records data on a stream. Behind a single URL, it says nothing about the nodes that have the other requests. */
  noteFrame(): void {
    if (this.#pending.size === 0 || !this.#route.balancer) this.noteResponse();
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

  /**
   * How long the node may be quiet before it is probed, and how long that probe may take before the others are probed.
   * Probing sooner than a slow cluster responds would only add to its load.
   */
  get #interval(): number {
    return Math.max(PROBE_INTERVAL, 2 * this.#route.network.lastResponse);
  }

  readonly #abandon = (): void => {
    for (const onSilent of this.#pending) onSilent();
    this.#pending.clear();
  };

  async #monitor(): Promise<void> {
    const { balancer, network } = this.#route;
    balancer?.busyRoutes.add(this.#abandon);
    for (let round = 0; this.#pending.size > 0;) {
      const left = this.#quietSince + this.#interval - now();
      // The interval can shrink meanwhile.
      if (left > 0) await sleep(Math.min(left, PROBE_INTERVAL), [network.closed], true);
      else if (balancer?.needsProof) await this.#probeProven(balancer, round++);
      else await this.#leaveIfSilent();
    }
    balancer?.busyRoutes.delete(this.#abandon);
    this.#isMonitored = false;
  }

  /** This needs no verdict, because a response reports a further silent member. */
  async #probeProven(balancer: Balancer, skipped: number): Promise<void> {
    const end = now() + this.#interval;
    if (await balancer.probeIdle(this.#interval)) this.noteResponse();
    else balancer.startProbe(skipped);
    await sleep(Math.max(end - now(), 0), [this.#route.network.closed], true);
  }

  async #leaveIfSilent(): Promise<void> {
    const started = now();
    const next = await this.#judge();
    if (!next) return;

    if (this.#route.balancer) {
      next.retire();
      this.#route.balancer.noteSilence(started);
    } else {
      this.#alternatives.leaveSilent(this.#route, next);
      this.#abandon();
    }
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
    let took = Infinity;
    let next: Route | undefined;
    const found = new AbortController();

    // A probe that fails proves nothing, and the request that it stands for has its own time limit.
    const probe = async (route: Route, step = 0): Promise<HttpResponse> => {
      if (route.balancer && step > 0) await sleep(step * SEARCH_INTERVAL, [...signals, found.signal], true);
      const exchange = sendProbe(route.pool);
      probes.push(exchange);
      const response = await exchange.response;
      route.balancer?.noteReport(response);
      return response;
    };

    const pause = (delay: number, signal?: AbortSignal): Promise<void> =>
      sleep(delay, [...signals, signal], true).catch(() => undefined);
    const isCleared = (): boolean => this.responses !== responses || this.#route.network.closed.aborted;

    const started = now();
    probe(this.#route).then(
      () => {
        this.#route.network.lastResponse = now() - started;
        this.noteResponse();
        round.abort();
      },
      () => undefined,
    );

    await pause(this.#interval);
    if (!isCleared()) {
      candidates = this.#alternatives.candidates(this.#route);
      for (const [step, candidate] of candidates.entries()) {
        const due = now() + step * SEARCH_INTERVAL;
        probe(candidate, step).then(
          (response) => {
            if (!this.#isFromCluster(response)) return;
            responsive ??= candidate;
            took = Math.min(took, now() - due);
            found.abort();
          },
          () => undefined,
        );
      }
      await pause(SEARCH_TIMEOUT, found.signal);
    }

    if (responsive) {
      await pause(this.#verdictDelay(took));
      // After the event loop was blocked, timers fire before the responses that have arrived meanwhile are read.
      await platform.nextTurn();
      if (!isCleared()) next = responsive;
    }

    for (const exchange of probes) exchange.cancel();
    for (const candidate of candidates) if (candidate !== next) candidate.retire();
    if (this.#route.network.closed.aborted) this.#pending.clear();
    return next;
  }

  #verdictDelay(took: number): number {
    if (!this.#route.balancer) return VERDICT_DELAY;
    return Math.min(Math.max(VERDICT_FACTOR * took, VERDICT_DELAY), MAX_VERDICT_DELAY);
  }

  /** A proxy or web server can respond too, but not with a revision. */
  #isFromCluster(response: HttpResponse): boolean {
    if (response.status !== 200 || header(response, 'coracle-revision') === undefined) return false;
    const chosen = this.#route.network.affinity.header;
    const seen = header(response, CLUSTER_HEADER);
    return chosen === undefined || !seen || !areDifferentClusters(chosen, seen);
  }
}
