/** Chooses the node that requests go to. The client stays with one until it fails. */

import { now } from '../clock.js';
import type { Connector, Pool } from '../platform/platform.js';
import type { Affinity } from './affinity.js';
import type { FirstContact } from './first-contact.js';

/** How long a route may leave abandoned attempts without a response to anything. */
const MAX_SILENCE = 1000;

/** What all routes of a transport share. */
export interface Network {
  readonly urls: readonly string[];
  readonly connector: Connector;
  readonly affinity: Affinity;
  readonly contact: FirstContact;
}

/** One period of using an endpoint. Each has new connections, so the host name is resolved again. */
export class Route {
  readonly network: Network;
  readonly number: number;
  readonly index: number;
  readonly endpoint: string;
  /** How many responses have arrived. */
  responses = 0;
  #silence: { readonly responses: number; readonly since: number } | undefined;
  #pool: Pool | undefined;
  #tlsVersion = 0;
  #isRetired = false;

  constructor(network: Network, number: number) {
    this.network = network;
    this.number = number;
    this.index = number % network.urls.length;
    this.endpoint = network.urls[this.index] ?? '';
  }

  get pool(): Pool {
    const { connector } = this.network;
    if (!this.#pool || this.#tlsVersion !== connector.version) {
      this.#pool?.retire();
      this.#pool = connector.createPool(this.endpoint);
      this.#tlsVersion = connector.version;
    }
    if (this.#isRetired) this.#pool.retire();
    return this.#pool;
  }

  /**
   * Records that a caller gave up an attempt, which was `sent` after that many `responses`. Returns whether the node
   * seems frozen. Callers with short deadlines would otherwise never leave it.
   */
  abandon(sent: number, responses: number): boolean {
    if (responses !== this.responses) return false;
    const since = this.#silence?.responses === responses ? Math.min(this.#silence.since, sent) : sent;
    this.#silence = { responses, since };
    return now() - since >= MAX_SILENCE;
  }

  retire(): void {
    this.#isRetired = true;
    this.#pool?.retire();
  }
}

export class Endpoints {
  readonly #network: Network;
  #current: Route;
  #next: Route;

  constructor(network: Network) {
    this.#network = network;
    this.#current = new Route(network, 0);
    this.#next = new Route(network, 1);
  }

  get current(): Route {
    return this.#current;
  }

  /** The route that follows a failover. Late renewals try it early. */
  get next(): Route {
    return this.#next;
  }

  /** Stops using `route`. Calls that fail together on one route cause only one failover. */
  failOver(route: Route): void {
    if (route === this.#current) this.#current = this.#next;
    else if (route !== this.#next) return;
    this.#next = new Route(this.#network, this.#next.number + 1);
    route.retire();
  }

  close(): void {
    this.#current.retire();
    this.#next.retire();
  }
}
