/** Lets each pool begin with another address of a host name. */

import dns from 'node:dns';
import type { LookupAddress } from 'node:dns';
import type { LookupFunction } from 'node:net';

export class AddressBook {
  /** Name servers shuffle their records, but a position in these lists keeps its meaning. */
  readonly #known = new Map<string, string[]>();

  /** Returns a lookup whose result begins with the address at position `first`. */
  lookupFrom(first: number): LookupFunction {
    return (host, options, callback) => {
      dns.lookup(host, { ...options, all: true }, (error, found) => {
        const ordered = error ? [] : this.#update(host, found);
        const skipped = first % ordered.length;
        const chosen = ordered[skipped];
        if (chosen && !options.all) callback(null, chosen.address, chosen.family);
        else callback(error, [...ordered.slice(skipped), ...ordered.slice(0, skipped)]);
      });
    };
  }

  #update(host: string, found: LookupAddress[]): LookupAddress[] {
    const current = new Map(found.map((entry) => [entry.address, entry]));
    const kept = this.#known.get(host)?.filter((address) => current.has(address)) ?? [];
    const ordered = [...new Set([...kept, ...current.keys()])];
    this.#known.set(host, ordered);
    return ordered.flatMap((address) => current.get(address) ?? []);
  }
}
