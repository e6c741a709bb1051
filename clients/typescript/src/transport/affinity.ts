/**
 * Keeps a client on one cluster when its endpoints lead to several (`docs/internals/design/membership.md`).
 *
 * The first response chooses the cluster. Later requests name it, so a node of another cluster rejects them without
 * executing them. The client switches to that cluster immediately if it has a newer epoch, and otherwise only if it
 * has replaced the chosen one at all endpoints.
 */

import { now } from '../clock.js';
import { warn } from '../log.js';

export const CLUSTER_HEADER = 'coracle-cluster';
/**
 * How long the chosen cluster must be gone before the client returns to one that it has left, or goes to an older
 * epoch. Behind a load balancer, one endpoint can lead to both.
 */
const SWITCH_DELAY = 5000;
/** The corresponding time for a cluster that the chosen one replaced by a restore. */
const UNDONE_RESTORE_DELAY = 60_000;
const MAX_LEFT_CLUSTERS = 8;

interface Cluster {
  readonly header: string;
  readonly id: string;
  readonly epoch: number;
  readonly incarnation: string | undefined;
}

/** Where a response came from. Routes are numbered in the order in which they go through the endpoints. */
interface Source {
  readonly endpoint: string;
  readonly index: number;
  readonly number: number;
}

/** Tells the client's other thread that the chosen cluster has responded at an endpoint. */
export interface Sighting {
  readonly header: string;
  readonly index: number;
  /** How often the sender has switched clusters. */
  readonly switches: number;
}

function parse(header: string): Cluster {
  const parameter = (name: string): string | undefined => new RegExp(`;\\s*${name}=(\\w+)`).exec(header)?.[1];
  const id = header.split(';')[0]?.trim() ?? '';
  return { header, id, epoch: Number(parameter('epoch')) || 0, incarnation: parameter('incarnation') };
}

/** Returns whether the two are certainly different. A node that is still joining knows only its cluster ID. */
function conflicts(a: Cluster, b: Cluster): boolean {
  return a.id !== b.id || (a.incarnation ?? b.incarnation) !== (b.incarnation ?? a.incarnation);
}

export function areDifferentClusters(header: string, other: string): boolean {
  return header !== other && conflicts(parse(header), parse(other));
}

/** Returns whether `header` would take a position from `source` for its own. A restored cluster recognizes an old one. */
export function misreadsPositions(header: string | undefined, source: string | undefined): boolean {
  if (header === undefined || source === undefined) return false;
  return areDifferentClusters(header, source) && parse(header).epoch <= parse(source).epoch;
}

export function describeConflict(endpoint: string, header: string): string {
  return (
    `${endpoint} belongs to a different cluster (${header}) than the one in use: ` +
    'remove it from the URLs, or stop that cluster'
  );
}

export class Affinity {
  /** Why an endpoint is avoided, until the chosen cluster responds again. */
  conflict: string | undefined;
  #chosen: Cluster | undefined;
  #switches = 0;
  #switcher = new AbortController();
  /** For each endpoint: the chosen cluster responded last, or another one did, first on the route with this number. */
  #seen: ('chosen' | number | undefined)[];
  /** Since when only other clusters have responded. */
  #missingSince: number | undefined;
  #left: Cluster[] = [];
  #peer: ((sighting: Sighting) => void) | undefined;

  constructor(endpoints: number) {
    this.#seen = Array.from({ length: endpoints });
  }

  /** The header that names the chosen cluster. */
  get header(): string | undefined {
    return this.#chosen?.header;
  }

  /** Aborts when the client leaves the cluster that is chosen now. */
  get switched(): AbortSignal {
    return this.#switcher.signal;
  }

  /** Records a response. Returns whether it is from the cluster that is chosen now. */
  observe(source: Source, header: string): boolean {
    const chosen = this.#chosen;
    const isKnown = header === chosen?.header && this.#seen[source.index] === 'chosen';
    if (isKnown && this.#missingSince === undefined) return true;
    const cluster = parse(header);
    let left: AbortController | undefined;
    if (chosen && conflicts(chosen, cluster)) {
      if (!this.#shouldSwitch(chosen, cluster, source)) {
        if (this.conflict === undefined) warn((this.conflict = describeConflict(source.endpoint, header)));
        return false;
      }
      warn(`the client switches from cluster ${chosen.header} to ${header} at ${source.endpoint}`);
      left = this.#leave(this.#switches + 1);
    }
    this.#accept(cluster, source.index);
    this.#peer?.({ header, index: source.index, switches: this.#switches });
    left?.abort();
    return true;
  }

  /** Sends what is known, now and from now on, to the other thread's {@link adopt}. */
  share(peer: (sighting: Sighting) => void): void {
    this.#peer = peer;
    const { header } = this;
    if (header === undefined) return;
    // Without any sighting, the other thread must still know the choice.
    const indexes = this.#seen.flatMap((seen, index) => (seen === 'chosen' ? index : []));
    for (const index of indexes.length > 0 ? indexes : [-1]) peer({ header, index, switches: this.#switches });
  }

  /** Applies the other thread's sighting. If both have switched at once, the thread that `yields` follows. */
  adopt({ header, index, switches }: Sighting, yields: boolean): void {
    if (switches < this.#switches) return;
    const cluster = parse(header);
    let left: AbortController | undefined;
    if (this.#chosen && conflicts(this.#chosen, cluster)) {
      if (switches === this.#switches && !yields) return;
      left = this.#leave(switches);
    }
    this.#switches = switches;
    this.#accept(cluster, index);
    left?.abort();
  }

  /** Abort the result once the next cluster is chosen, because its listeners may send requests. */
  #leave(switches: number): AbortController {
    const left = this.#switcher;
    this.#switcher = new AbortController();
    if (this.#chosen) this.#left = [this.#chosen, ...this.#left].slice(0, MAX_LEFT_CLUSTERS);
    this.#chosen = undefined;
    this.#switches = switches;
    this.#seen.fill(undefined);
    return left;
  }

  #accept(cluster: Cluster, index: number): void {
    const chosen = this.#chosen;
    const saysMore = cluster.incarnation !== undefined || cluster.epoch >= (chosen?.epoch ?? 0);
    if (chosen?.incarnation === undefined && saysMore) this.#chosen = cluster;
    if (index >= 0) this.#seen[index] = 'chosen';
    this.#missingSince = this.conflict = undefined;
  }

  #shouldSwitch(chosen: Cluster, other: Cluster, { index, number }: Source): boolean {
    if (other.epoch > chosen.epoch) return true;
    // The chosen cluster has responded since the other sightings.
    if (this.#missingSince === undefined) this.#seen = this.#seen.map((it) => (it === 'chosen' ? it : undefined));
    const missing = now() - (this.#missingSince ??= now());
    const first = this.#seen[index];
    if (typeof first !== 'number') this.#seen[index] = number;
    // A second route to this endpoint means that all others were tried.
    const hasTriedAll = this.#seen.length === 1 || (typeof first === 'number' && first !== number);
    if (!hasTriedAll || this.#seen.includes('chosen')) return false;
    const isOlder = other.epoch < chosen.epoch;
    const wasLeft = this.#left.some((left) => !conflicts(left, other));
    if (isOlder && wasLeft) return missing >= UNDONE_RESTORE_DELAY;
    return isOlder || wasLeft ? missing >= SWITCH_DELAY : true;
  }
}
