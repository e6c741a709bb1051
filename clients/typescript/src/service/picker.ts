/** Chooses among instances without scanning them. A change affects only its own instance. */

import type { Instance } from '../generated/types.js';

export const STRATEGIES = ['round_robin', 'random', 'weighted'] as const;
export type Strategy = (typeof STRATEGIES)[number];

interface Ticket {
  readonly id: string;
  index: number;
  weight: number;
  /** The weight of this ticket and of all below it. */
  total: number;
}

/** Draws IDs in proportion to their weights. Its array is a binary tree in which `i` has the children `2i+1` and `2i+2`. */
class Lottery {
  readonly #tree: Ticket[] = [];
  readonly #tickets = new Map<string, Ticket>();

  /** A weight of 0 removes the ID. */
  set(id: string, weight: number): void {
    let ticket = this.#tickets.get(id);
    if (!ticket) {
      ticket = { id, index: this.#tree.length, weight: 0, total: 0 };
      this.#tickets.set(id, ticket);
      this.#tree.push(ticket);
    }
    this.#weigh(ticket, weight);
    if (weight > 0) return;

    this.#tickets.delete(id);
    const last = this.#tree.at(-1) ?? ticket;
    const lastWeight = last.weight;
    this.#weigh(last, 0);
    this.#tree.pop();
    if (last === ticket) return;

    last.index = ticket.index;
    last.total = ticket.total;
    this.#tree[last.index] = last;
    this.#weigh(last, lastWeight);
  }

  draw(exclude: readonly string[]): string | undefined {
    const excluded = exclude.flatMap((id) => this.#tickets.get(id) ?? []).map((it) => [it, it.weight] as const);
    for (const [ticket] of excluded) this.#weigh(ticket, 0);
    let ticket = this.#tree[0];
    let point = Math.floor(Math.random() * (ticket?.total ?? 0));
    while (ticket && (point -= ticket.weight) >= 0) {
      const left = this.#tree[2 * ticket.index + 1];
      if (left && point < left.total) {
        ticket = left;
      } else {
        point -= left?.total ?? 0;
        ticket = this.#tree[2 * ticket.index + 2];
      }
    }
    for (const [skipped, weight] of excluded) this.#weigh(skipped, weight);
    return ticket?.id;
  }

  #weigh(ticket: Ticket, weight: number): void {
    const difference = weight - ticket.weight;
    ticket.weight = weight;
    for (let above: Ticket | undefined = ticket; above; above = this.#tree[(above.index - 1) >> 1]) {
      above.total += difference;
    }
  }
}

export class Picker {
  /** The instances with a weight above 0. */
  readonly #instances = new Map<string, Instance>();
  readonly #lotteries = { random: new Lottery(), weighted: new Lottery() };
  /** How many instances have each weight. */
  readonly #weights = new Map<number, number>();
  /** A map's iterator continues across changes, and so does the rotation. */
  #rotation: Iterator<Instance, undefined> | undefined;

  get size(): number {
    return this.#instances.size;
  }

  /** Replaces one instance, or removes it. */
  set(id: string, instance: Instance | undefined): void {
    const weight = instance?.weight ?? 0;
    this.#count(this.#instances.get(id)?.weight ?? 0, -1);
    this.#count(weight, 1);
    if (instance && weight > 0) this.#instances.set(id, instance);
    else this.#instances.delete(id);
    this.#lotteries.random.set(id, Math.min(weight, 1));
    this.#lotteries.weighted.set(id, weight);
  }

  /** Without a strategy, it picks by weight if the weights differ, and in turn otherwise. */
  pick(strategy: Strategy | undefined, exclude: readonly string[]): Instance | undefined {
    const chosen = strategy ?? (this.#weights.size > 1 ? 'weighted' : 'round_robin');
    // A retry that took a turn would give the next one back to the instance that has failed.
    if (chosen === 'round_robin' && exclude.length === 0) return this.#nextInTurn();

    const id = this.#lotteries[chosen === 'weighted' ? 'weighted' : 'random'].draw(exclude);
    return id === undefined ? undefined : this.#instances.get(id);
  }

  #nextInTurn(): Instance | undefined {
    if (this.size === 0) return undefined;

    if (!this.#rotation) {
      this.#rotation = this.#instances.values();
      // Clients that start together should not all call the same instance first.
      const first = this.#lotteries.random.draw([]);
      for (const id of this.#instances.keys()) {
        if (id === first) break;
        this.#rotation.next();
      }
    }
    return this.#rotation.next().value ?? (this.#rotation = this.#instances.values()).next().value;
  }

  #count(weight: number, change: number): void {
    if (weight === 0) return;
    const count = (this.#weights.get(weight) ?? 0) + change;
    if (count > 0) this.#weights.set(weight, count);
    else this.#weights.delete(weight);
  }
}
