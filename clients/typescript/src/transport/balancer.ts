/**
 * Keeps a client with a single URL away from a silent node behind it (`docs/internals/design/clients.md`).
 *
 * The client cannot tell which node has an unanswered request. So when a member falls silent, it repeats all open
 * attempts. For a while, it then uses connections that have responded since, which cannot lead to that member.
 */

import { platform } from '#platform';
import { onAbort } from '../abort.js';
import type { Signals } from '../abort.js';
import { now } from '../clock.js';
import type { AddressChoice, Exchange, HttpRequest, HttpResponse, Pool } from '../platform/platform.js';
import { header } from './call.js';
import type { Route } from './endpoints.js';

/** How long attempts need proven connections after the last sign of a silent node. */
const PROOF_PERIOD = 30_000;
/** A pool closes a connection that is idle for longer, and would replace it with an unproven one. */
const PROOF_LIFETIME = 8000;
const PROBE_TIMEOUT = 6000;
/** The time between the first probes on new connections. */
export const SEARCH_INTERVAL = 200;
const SEARCH_WIDTH = 8;
/** A search this soon after another means that the URL is slow or down as a whole. */
const SEARCH_PAUSE = 10_000;

/** A pool that one request uses at a time, so that it has a single connection. */
export interface Connection {
  readonly pool: Pool;
  readonly address: AddressChoice;
  readonly tlsVersion: number;
}

/** Sends a request that needs neither credentials nor a leader. */
export function sendProbe(pool: Pool): Exchange {
  return pool.send({ method: 'GET', target: '/livez', headers: {}, body: undefined, stream: false, background: true });
}

async function probeWithin(pool: Pool, limit: number, signals: Signals): Promise<HttpResponse | undefined> {
  const probe = sendProbe(pool);
  let isOver = false;
  const cancel = (): void => {
    if (!isOver) probe.cancel();
  };
  // After the event loop was blocked, timers fire before the responses that have arrived meanwhile are read.
  const timer = setTimeout(() => void platform.nextTurn().then(cancel), limit);
  platform.unref(timer);
  const stopListening = onAbort(signals, cancel);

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
  /** The proven connections, which outlast a failover, with the time of their last response. */
  readonly #idle = new Map<Connection, number>();
  readonly #waiting = new Set<(proven: Connection) => void>();
  /** When the latest finished probe began. If nothing was proven since, probes are futile. */
  #probed = -Infinity;
  #proved = -Infinity;
  #restarted = -Infinity;
  #proofUntil = -Infinity;
  #searched = -Infinity;

  constructor(current: () => Route, reconnect: () => void) {
    this.#current = current;
    this.#reconnect = reconnect;
  }

  get needsProof(): boolean {
    return now() < this.#proofUntil;
  }

  /** Acts on `Coracle-Silent: ID; ms=N`. */
  noteReport(response: HttpResponse): void {
    const age = header(response, 'coracle-silent')?.match(/;\s*ms=(\d+)\s*(;|$)/)?.[1];
    if (age !== undefined) this.noteSilence(now() - Number(age));
  }

  /** Starts or prolongs the need for proof. Repeats all open attempts, unless that was done after the silence began. */
  noteSilence(since: number): void {
    const isKnown = this.needsProof && this.#restarted > since;
    this.#proofUntil = now() + PROOF_PERIOD;
    if (isKnown) return;

    this.#restarted = now();
    this.#probed = -Infinity;
    this.closeIdle();
    this.#reconnect();
    for (const abandon of this.busyRoutes) abandon();
  }

  /** Returns how many connections a search for a node that responds may open. */
  startSearch(): number {
    const previous = this.#searched;
    this.#searched = now();
    return now() < previous + SEARCH_PAUSE ? 1 : SEARCH_WIDTH;
  }

  /** Sends a request on a proven connection, or on a new one if probes are futile. */
  send(request: HttpRequest, isWait: boolean): Exchange {
    const cancelled = new AbortController();
    let exchange: Exchange | undefined;
    const send = async (): Promise<HttpResponse> => {
      const proven = this.#take() ?? (await this.#awaitProven(isWait || request.stream, cancelled.signal));
      const connection = proven ?? this.#current().newConnection(0);
      let response: HttpResponse | undefined;
      try {
        cancelled.signal.throwIfAborted();
        exchange = connection.pool.send(request);
        response = await exchange.response;
        return response;
      } finally {
        this.#keep(connection, response);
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

  /** Probes at growing intervals, and returns the first proven connection from any source. */
  #awaitProven(isLong: boolean, signal: AbortSignal): Promise<Connection | undefined> {
    return new Promise((resolve) => {
      let timer: ReturnType<typeof setTimeout> | undefined;
      const finish = (proven?: Connection): void => {
        clearTimeout(timer);
        this.#waiting.delete(finish);
        resolve(proven);
      };
      const probe = (sent: number): void => {
        // A wait or stream would stay at a silent node for its whole length.
        if ((this.#probed > this.#proved && !isLong) || !this.needsProof) {
          finish();
          return;
        }

        this.startProbe(sent);
        timer = setTimeout(probe, SEARCH_INTERVAL * 2 ** Math.min(sent, 3), sent + 1);
        platform.unref(timer);
      };

      this.#waiting.add(finish);
      onAbort([signal], () => finish());
      probe(0);
    });
  }

  /** Probes a new connection. The probe outlasts the attempt that needed it. */
  startProbe(skipped: number): void {
    const connection = this.#current().newConnection(skipped);
    const began = now();
    void this.#prove(connection, PROBE_TIMEOUT).finally(() => {
      this.#probed = Math.max(this.#probed, began);
    });
  }

  /** Returns whether an idle connection responds to a probe within `limit`. */
  async probeIdle(limit: number): Promise<boolean> {
    const idle = this.#take();
    return idle !== undefined && (await this.#prove(idle, limit));
  }

  async #prove(connection: Connection, limit: number): Promise<boolean> {
    const response = await probeWithin(connection.pool, limit, [this.#current().network.closed]);
    if (response) this.noteReport(response);
    return this.#keep(connection, response);
  }

  #take(): Connection | undefined {
    const { version } = this.#current().network.connector;
    for (const [idle, responded] of this.#idle) {
      this.#idle.delete(idle);
      if (now() - responded < PROOF_LIFETIME && idle.tlsVersion === version) return idle;
      idle.pool.retire();
    }
    return undefined;
  }

  /** Offers a connection to all attempts if its response is proof of a working node. */
  #keep(connection: Connection, response: HttpResponse | undefined): boolean {
    const isClosed = this.#current().network.closed.aborted;
    if (!response || response.chunks || response.status === 410 || response.status >= 500 || isClosed) {
      connection.pool.retire();
      return false;
    }

    this.#proved = now();
    this.#current().preferAddress(connection.address);
    const [first] = this.#waiting;
    if (first) first(connection);
    else this.#idle.set(connection, now());
    return true;
  }

  closeIdle(): void {
    for (const idle of this.#idle.keys()) idle.pool.retire();
    this.#idle.clear();
  }
}
