/** Chooses the node that requests go to. The client stays with one until it fails. */

import { platform } from '#platform';
import type { Settings, TlsOptions } from '../config.js';
import type { Pool } from '../platform/platform.js';

/** One period of using an endpoint. Each has new connections, so the host name is resolved again. */
export class Route {
  readonly index: number;
  readonly endpoint: string;
  readonly #tls: TlsOptions;
  #pool: Pool | undefined;
  #isRetired = false;

  constructor(settings: Settings, index: number) {
    this.index = index % settings.endpoints.length;
    this.endpoint = settings.endpoints[this.index] ?? '';
    this.#tls = settings.tls;
  }

  get pool(): Pool {
    this.#pool ??= platform.createPool(this.endpoint, this.#tls);
    if (this.#isRetired) this.#pool.retire();
    return this.#pool;
  }

  retire(): void {
    this.#isRetired = true;
    this.#pool?.retire();
  }
}

export class Endpoints {
  readonly #settings: Settings;
  #current: Route;
  #next: Route;

  constructor(settings: Settings) {
    this.#settings = settings;
    this.#current = new Route(settings, 0);
    this.#next = new Route(settings, 1);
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
    this.#next = new Route(this.#settings, this.#next.index + 1);
    route.retire();
  }

  close(): void {
    this.#current.retire();
    this.#next.retire();
  }
}
