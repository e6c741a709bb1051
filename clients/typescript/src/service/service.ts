/** Service discovery. */

import { checkOptions, invalid, isRecord } from '../arguments.js';
import { CALL, READ } from '../core.js';
import type { CallOptions, Core, ReadOptions, WriteOptions } from '../core.js';
import { ProtocolError, isProblem } from '../errors.js';
import type * as api from '../generated/types.js';
import { configure } from '../settings.js';
import type { ConfigureOptions } from '../settings.js';
import { segment, withQuery } from '../transport/url.js';
import type { Query } from '../transport/url.js';
import { Registration } from './registration.js';
import type { RegisterOptions } from './registration.js';
import { Resolver } from './resolver.js';
import type { LocalPickOptions } from './resolver.js';

/** Selects the instances that match all of these. */
export interface InstanceFilter {
  tags?: readonly string[] | undefined;
  meta?: Readonly<Record<string, string>> | undefined;
  version?: string | undefined;
}

export interface PickOptions extends InstanceFilter, ReadOptions, Omit<LocalPickOptions, 'strategy'> {
  /** Default: the service's `strategy` setting, else `round_robin`. */
  strategy?: 'round_robin' | 'random' | 'weighted' | 'least' | 'sticky' | undefined;
  /** With the `sticky` strategy, the same key selects the same instance. */
  key?: string | undefined;
}

const FILTER = ['tags', 'meta', 'version'] as const;

function filterQuery({ tags, meta = {}, version }: InstanceFilter): Query {
  if (!isRecord(meta)) throw invalid('meta', 'a plain object', meta);
  const metadata = Object.entries(meta).map(([name, value]) => [`meta.${name}`, value] as const);
  return { tag: tags, version, ...Object.fromEntries(metadata) };
}

/** Returns an instance's `host:port` for use in a URL. `port` selects one of its named ports. */
export function authority({ address, port, ports }: api.Instance, name?: string): string {
  const number = name === undefined ? port : ports?.[name];
  if (name !== undefined && number === undefined) throw invalid('the port name', "one of the instance's ports", name);
  const host = address.includes(':') && !address.startsWith('[') ? `[${address}]` : address;
  return number === undefined ? host : `${host}:${number}`;
}

export class Service {
  readonly name: string;
  readonly #core: Core;
  readonly #path: string;

  /** @internal */
  constructor(core: Core, name: string) {
    this.name = name;
    this.#core = core;
    this.#path = `/v1/services/${segment(name)}`;
  }

  /**
   * Registers an instance, renews it, and registers it again if it expires. Without a `check`, call it once the port
   * is listening. Close the registration before the port. `signal` cancels only this call.
   */
  register(options: RegisterOptions): Promise<Registration> {
    return Registration.start(this.#core, this.name, options);
  }

  /** Returns a copy of the healthy instances that stays current until it is closed. */
  async resolver(options: InstanceFilter & CallOptions = {}): Promise<Resolver> {
    checkOptions(options, [...CALL, ...FILTER]);
    const target = withQuery(this.#path, { healthy: true, ...filterQuery(options) });
    return new Resolver(this.#core, this.name, target, options).start(this.#core, options.signal);
  }

  /** Asks the cluster for one instance, or fails with `no_healthy_instance`. A {@link resolver} needs no request. */
  async pick(options: PickOptions = {}): Promise<api.Instance> {
    checkOptions(options, [...READ, ...FILTER, 'strategy', 'key', 'zone', 'exclude']);
    const { strategy, key, zone, exclude } = options;
    const target = withQuery(`${this.#path}/pick`, { strategy, key, zone, exclude, ...filterQuery(options) });
    const [instance] = (await this.#core.fetch<api.Picked>({ method: 'GET', target }, options)).items;
    if (!instance) throw new ProtocolError('the response to a pick has no instance');
    return instance;
  }

  /** Returns all instances, or only the `healthy` ones. */
  async instances(options: InstanceFilter & ReadOptions & { healthy?: boolean } = {}): Promise<api.Instance[]> {
    checkOptions(options, [...READ, ...FILTER, 'healthy']);
    const target = withQuery(this.#path, { healthy: options.healthy, ...filterQuery(options) });
    try {
      return (await this.#core.fetch<api.ServiceInstances>({ method: 'GET', target }, options)).items;
    } catch (error) {
      if (isProblem(error, 'service_not_found')) return [];
      throw error;
    }
  }

  /** Reports the outcome of a call to an instance. Consecutive errors eject it for all callers. */
  async report(id: string, result: 'ok' | 'error', options: WriteOptions = {}): Promise<api.Instance> {
    const target = withQuery(`${this.#path}/instances/${segment(id, 'id')}/report`, { result });
    return this.#core.write({ method: 'POST', target }, options);
  }

  /** Deletes the service's settings. Its instances stay. */
  delete(options: WriteOptions = {}): Promise<api.Deleted> {
    return this.#core.write({ method: 'DELETE', target: this.#path }, options);
  }

  /** Changes the given settings, and keeps the others unless `reset` names them. */
  configure(
    settings: api.ServiceConfigRequest,
    options: ConfigureOptions<api.ServiceConfigRequest> = {},
  ): Promise<api.Service> {
    return configure(this.#core, this.#path, settings, options);
  }
}
