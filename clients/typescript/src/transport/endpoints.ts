/** Chooses the node that requests go to. The client stays with one until it fails. */

import { now } from '../clock.js';
import { warn } from '../log.js';
import type { AddressChoice, Connector, Pool } from '../platform/platform.js';
import type { Affinity } from './affinity.js';
import { Balancer } from './balancer.js';
import type { Connection } from './balancer.js';
import type { FirstContact } from './first-contact.js';
import { Liveness } from './liveness.js';
import type { Alternatives } from './liveness.js';

/** How long a route may leave abandoned attempts without a response to anything. */
const MAX_SILENCE = 1000;
/** How long failovers skip the endpoint of a silent node. */
const AVOID_SILENT = 5000;

/** What all routes of a transport share. */
export interface Network {
  readonly urls: readonly string[];
  readonly connector: Connector;
  readonly affinity: Affinity;
  readonly contact: FirstContact;
  /** Aborts when the transport is closed. */
  readonly closed: AbortSignal;
  /** How long the last successful renewal or probe took. */
  lastResponse: number;
}

/** One period of using an endpoint. Each has new connections, so the host name is resolved again. */
export class Route {
  readonly network: Network;
  readonly number: number;
  readonly index: number;
  readonly endpoint: string;
  readonly liveness: Liveness;
  readonly balancer: Balancer | undefined;
  /** Whether a connection has broken after the address had responded. That is no reason to leave it. */
  isBroken = false;
  /** Each visit of a URL takes the next address of its host name. */
  #address: AddressChoice;
  #silence: { readonly responses: number; readonly since: number } | undefined;
  #pool: Pool | undefined;
  #tlsVersion = 0;
  #isRetired = false;

  constructor(network: Network, number: number, alternatives: Alternatives) {
    this.liveness = new Liveness(this, alternatives);
    this.network = network;
    this.number = number;
    this.balancer = alternatives.balancer;
    this.#address = { position: Math.floor(number / network.urls.length) };
    this.index = number % network.urls.length;
    this.endpoint = network.urls[this.index] ?? '';
  }

  get pool(): Pool {
    const { connector } = this.network;
    if (!this.#pool || this.#tlsVersion !== connector.version) {
      this.#pool?.retire();
      this.#pool = connector.createPool(this.endpoint, this.#address);
      this.#tlsVersion = connector.version;
    }
    if (this.#isRetired) this.#pool.retire();
    return this.#pool;
  }

  get address(): AddressChoice {
    return this.#address;
  }

  noteBroken(): void {
    this.isBroken = this.liveness.responses > 0;
  }

  preferAddress(address: AddressChoice): void {
    if (address === this.#address) return;
    this.#address = address;
    this.#pool?.retire();
    this.#pool = undefined;
  }

  /** Returns a connection that skips that many addresses. */
  newConnection(skipped: number): Connection {
    const { connector } = this.network;
    const address = skipped === 0 ? this.#address : { position: this.#address.position + skipped };
    return { pool: connector.createPool(this.endpoint, address), address, tlsVersion: connector.version };
  }

  /**
   * Records that a caller gave up an attempt, which was `sent` after that many `responses`. Returns whether the node
   * seems frozen. Callers with short deadlines would otherwise never leave it.
   */
  abandon(sent: number, responses: number): boolean {
    if (responses !== this.liveness.responses) return false;
    const since = this.#silence?.responses === responses ? Math.min(this.#silence.since, sent) : sent;
    this.#silence = { responses, since };
    return now() - since >= MAX_SILENCE;
  }

  retire(): void {
    this.#isRetired = true;
    this.#pool?.retire();
  }
}

export class Endpoints implements Alternatives {
  readonly balancer: Balancer | undefined;
  readonly #network: Network;
  /** For the index of each endpoint whose node was judged silent: until when failovers skip it. */
  readonly #avoidedUntil = new Map<number, number>();
  #current: Route;
  #next: Route;
  /** How many routes in a row before the current one were left because of a TLS failure. */
  #tlsFailovers = 0;

  constructor(network: Network) {
    this.#network = network;
    const current = (): Route => this.#current;
    this.balancer = network.urls.length === 1 ? new Balancer(current, () => this.#reconnect()) : undefined;
    this.#current = new Route(network, 0, this);
    this.#next = this.#after(this.#current);
  }

  get current(): Route {
    return this.#current;
  }

  /**
   * Returns whether a call's TLS failures stand for every known address of every URL. Its own count is not enough,
   * because other calls may have moved past a usable address.
   */
  hasTriedAll(tlsFailures: number): boolean {
    const { urls, connector } = this.#network;
    return Math.min(tlsFailures, this.#tlsFailovers) >= urls.length * connector.mostAddresses;
  }

  /** The route that follows a failover. Late renewals try it early. */
  get next(): Route {
    // While the others elect a leader, their errors must not lead back to the frozen one.
    while (this.#next.index !== this.#current.index && now() < (this.#avoidedUntil.get(this.#next.index) ?? 0)) {
      this.#replaceNext(this.#next);
    }
    return this.#next;
  }

  /** Stops using `route`. Calls that fail together on one route cause only one failover. */
  failOver(route: Route, isTlsFailure = false): void {
    if (route === this.#current && route.isBroken && this.balancer) this.next.preferAddress(route.address);
    if (route === this.#current) this.#switchTo(this.next, isTlsFailure && !route.address.hasTimedOut);
    else if (route === this.#next) this.#replaceNext(route);
  }

  candidates(suspect: Route): Route[] {
    const length = this.balancer?.startSearch() ?? this.#network.urls.length - 1;
    return Array.from({ length }, (_, skipped) => this.#after(suspect, skipped));
  }

  leaveSilent(silent: Route, next: Route): void {
    warn(`${silent.endpoint} is silent, so its requests move to a new connection to ${next.endpoint}`);
    this.#avoidedUntil.set(silent.index, now() + AVOID_SILENT);
    if (silent === this.#current) this.#switchTo(next);
    else next.retire();
  }

  #reconnect(): void {
    if (this.#network.closed.aborted) return;
    warn(`a node at ${this.#current.endpoint} is silent, so all requests move to new connections`);
    this.#switchTo(this.#after(this.#current));
  }

  #after(route: Route, skipped = 0): Route {
    const following = new Route(this.#network, route.number + 1 + skipped, this);
    if (this.balancer) following.preferAddress({ position: route.address.position + 1 + skipped });
    return following;
  }

  #switchTo(route: Route, isTlsFailure = false): void {
    this.#tlsFailovers = isTlsFailure ? this.#tlsFailovers + 1 : 0;
    this.#current.retire();
    this.#current = route;
    this.#replaceNext(route);
  }

  #replaceNext(previous: Route): void {
    if (this.#next !== this.#current) this.#next.retire();
    this.#next = this.#after(previous);
  }

  close(): void {
    this.#current.retire();
    this.#next.retire();
    this.balancer?.closeIdle();
  }
}
