/** Lets each pool begin with another address of a host name. */

import dns from 'node:dns';
import type { LookupAddress, LookupOptions } from 'node:dns';
import type { LookupFunction } from 'node:net';
import type { AddressChoice } from './platform.js';

type OnResolved = (error: Error | null, ordered: LookupAddress[]) => void;

export class AddressBook {
  most = 1;
  /** Name servers shuffle their records, but a position in these lists keeps its meaning. */
  readonly #known = new Map<string, string[]>();
  /** The connections that wait for the running lookup of each host name. */
  readonly #waiting = new Map<string, OnResolved[]>();

  /** Returns a lookup whose result begins with the chosen address. */
  lookupFrom(choice: AddressChoice): LookupFunction {
    return (host, options, callback) => {
      this.#resolve(host, options, (error, ordered) => {
        const connected = ordered.findIndex(({ address }) => address === choice.connected);
        const skipped = connected < 0 ? choice.position % ordered.length : connected;
        const chosen = ordered[skipped];
        if (chosen && !options.all) callback(null, chosen.address, chosen.family);
        else callback(error, [...ordered.slice(skipped), ...ordered.slice(0, skipped)]);
      });
    };
  }

  #resolve(host: string, options: LookupOptions, onResolved: OnResolved): void {
    const waiting = this.#waiting.get(host) ?? [];
    this.#waiting.set(host, waiting);
    if (waiting.push(onResolved) > 1) return;

    dns.lookup(host, { ...options, all: true }, (error, found) => {
      this.#waiting.delete(host);
      const ordered = error ? [] : this.#update(host, found);
      for (const notify of waiting) notify(error, ordered);
    });
  }

  #update(host: string, found: LookupAddress[]): LookupAddress[] {
    const current = new Map(found.map((entry) => [entry.address, entry]));
    const kept = this.#known.get(host)?.filter((address) => current.has(address)) ?? [];
    const ordered = [...new Set([...kept, ...current.keys()])];
    this.#known.set(host, ordered);
    this.most = Math.max(this.most, ordered.length);
    return ordered.flatMap((address) => current.get(address) ?? []);
  }
}
