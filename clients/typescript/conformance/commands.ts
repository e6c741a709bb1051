/** Translates the commands of the conformance suite into calls of the client's public API. */

import { once } from 'node:events';
import { inspect } from 'node:util';
import { Coracle, HealthWarning, Value } from 'coracle-client';
import type { Delivery, Held, InstanceChanges, Mirror, Registration, Resolver, Session } from 'coracle-client';

/** The fields of all commands. Each command has only those that the protocol lists for it. */
export interface Command {
  id: number;
  op: keyof Commands;
  target: number;
  key: string;
  name: string;
  prefix: string;
  queue?: string;
  topic: string;
  subscription: string;
  service: string;
  instance: string;
  kind: 'lock' | 'semaphore' | 'election';
  value: string;
  content_type: string;
  headers?: Record<string, string>;
  status: InstanceChanges['status'];
  note?: string;
  result: 'passing' | 'warning' | 'critical' | 'hang';
  check_ms?: number;
  stand_by?: boolean;
  weight: number;
  port: number;
  concurrency: number;
  if_match?: number;
  fence?: number;
  session?: number;
  after?: number;
  job?: number;
  error?: string;
  traceparent?: string;
  keepalive_thread?: boolean;
  combine_sends?: boolean;
  idempotency_key?: string;
  priority?: number;
  ignore_cancel?: boolean;
  ms: number;
  wait_ms: number;
  ttl_ms?: number;
  visibility_ms?: number;
  heartbeat_ms?: number;
  deadline_ms?: number;
  time_limit_ms?: number;
  within?: number;
  count: number;
}

type Items = readonly { value?: Value }[];

function countItems(items: Items = []): object {
  return { items: items.length, item_bytes: items.reduce((sum, { value }) => sum + (value?.bytes.length ?? 0), 0) };
}

function valueOf(command: Command): Value {
  return new Value(Buffer.from(command.value, 'base64'), command.content_type);
}

function encode(value: Value | undefined): object {
  return value ? { value: Buffer.from(value.bytes).toString('base64'), content_type: value.contentType } : {};
}

function lookUp<K, V>(map: Map<K, V>, key: K): V {
  const found = map.get(key);
  if (found === undefined) throw new Error(`there is no such command: ${String(key)}`);
  return found;
}

function cached<T>(map: Map<string, T>, key: string, create: () => T): T {
  if (!map.has(key)) map.set(key, create());
  return lookUp(map, key);
}

export class Commands {
  readonly #write: (event: object) => void;
  readonly #cancellations = new Map<number, AbortController>();
  readonly #finishers = new Map<string, (error: string | undefined) => void>();
  readonly #claims = new Map<number, Held>();
  readonly #sessions = new Map<number, Session>();
  readonly #registrations = new Map<number, Registration>();
  /** The latest `health` command, by its target. */
  readonly #health = new Map<number, Command>();
  readonly #resolvers = new Map<string, Promise<Resolver>>();
  readonly #mirrors = new Map<string, Promise<Mirror>>();
  #connected: Coracle | undefined;

  constructor(write: (event: object) => void) {
    this.#write = write;
  }

  connect(command: Command): undefined {
    const keepAlive = command.keepalive_thread ? 'thread' : undefined;
    this.#connected = new Coracle({ keepAlive, combineSends: command.combine_sends });
  }

  describe(): object {
    return { text: inspect(this.#client, { depth: null, showHidden: true }) + JSON.stringify(this.#client) };
  }

  close(): Promise<void> {
    return this.#client.close();
  }

  cancel({ target }: Command): undefined {
    lookUp(this.#cancellations, target).abort();
  }

  put(command: Command): Promise<object> {
    const fence = command.fence === undefined ? undefined : lookUp(this.#claims, command.fence).fence;
    const options = { ifMatch: command.if_match, fence, traceparent: command.traceparent };
    return this.#client.kv.put(command.key, valueOf(command), options);
  }

  async get({ key, deadline_ms }: Command): Promise<object> {
    const signal = deadline_ms === undefined ? undefined : AbortSignal.timeout(deadline_ms);
    const entry = await this.#client.kv.get(key, { signal });
    return { found: entry !== undefined, revision: entry?.mod_revision, ...encode(entry?.value) };
  }

  async list({ prefix }: Command): Promise<object> {
    return { items: (await this.#client.kv.list({ prefix })).map(({ key, value }) => ({ key, ...encode(value) })) };
  }

  add({ name }: Command): Promise<object> {
    return this.#client.counter(name).add();
  }

  async session({ id, ttl_ms }: Command): Promise<object> {
    const session = await this.#client.session(ttl_ms);
    this.#sessions.set(id, session);
    return { session: session.id };
  }

  state({ target }: Command): object {
    return { state: lookUp(this.#sessions, target).state };
  }

  close_session({ target }: Command): Promise<void> {
    return lookUp(this.#sessions, target).close();
  }

  hold(command: Command): Promise<void> {
    const { id, kind, name } = command;
    const session = command.session === undefined ? undefined : lookUp(this.#sessions, command.session);
    const options = { wait: command.wait_ms, ttl: command.ttl_ms, session, signal: this.#signalFor(id) };
    const block = async (held: Held): Promise<void> => {
      this.#claims.set(id, held);
      this.#write({ id, event: 'acquired', token: held.token, session: held.session.id });
      await this.#finished(`${id}/0`, command.ignore_cancel ? undefined : held.signal);
    };
    if (kind === 'semaphore') return this.#client.semaphore(name).run(block, { ...options, limit: 1 });
    const within = command.within === undefined ? undefined : lookUp(this.#claims, command.within);
    return kind === 'lock'
      ? this.#client.lock(name).run(block, { ...options, within })
      : this.#client.election(name).run(block, options);
  }

  check({ target }: Command): undefined {
    lookUp(this.#claims, target).check();
  }

  finish({ target, job = 0, error }: Command): undefined {
    this.#finishers.get(`${target}/${job}`)?.(error);
  }

  send(command: Command): Promise<object> {
    const { queue = '', headers, priority, traceparent, idempotency_key: idempotencyKey } = command;
    return this.#client.queue(queue).send(valueOf(command), { headers, priority, traceparent, idempotencyKey });
  }

  async broadcast({ queue = '' }: Command): Promise<object> {
    const received = await this.#client.queue(queue).receiveBroadcast({ wait: 0 });
    return { generation: received?.generation, ...countItems(received?.items) };
  }

  work(command: Command): Promise<void> {
    const { id, queue, topic, subscription, concurrency, visibility_ms, time_limit_ms, ignore_cancel } = command;
    const source =
      queue === undefined ? this.#client.topic(topic).subscription(subscription) : this.#client.queue(queue);

    let calls = 0;
    const handler = async (delivery: Delivery): Promise<void> => {
      if (command.key) {
        await this.put(command).catch((cause: unknown) => {
          throw new Error('no result', { cause });
        });
      }

      const job = ++calls;
      const { items } = delivery.message as { items?: Items };
      const signal = ignore_cancel ? undefined : delivery.signal;
      this.#write({
        id,
        event: 'job',
        job,
        headers: delivery.headers,
        ...encode(delivery.value),
        ...countItems(items),
      });

      await this.#finished(`${id}/${job}`, signal);
      if (signal?.aborted) this.#write({ id, event: 'job_cancelled', job });
      signal?.throwIfAborted();
    };

    const gracePeriod = ignore_cancel ? 0 : undefined;
    const options = { concurrency, gracePeriod, visibility: visibility_ms, timeLimit: time_limit_ms };
    return source.work(handler, { ...options, signal: this.#signalFor(id) });
  }

  async register({ id, service, instance, port, ttl_ms, check_ms, stand_by }: Command): Promise<void> {
    const options = { id: instance, address: '127.0.0.1', port, ttl: ttl_ms, standBy: stand_by };
    const check =
      check_ms === undefined
        ? {}
        : {
            check: (signal: AbortSignal) => this.#probe(id, signal),
            checkInterval: check_ms,
            checkTimeout: 10 * check_ms,
          };
    this.#registrations.set(id, await this.#client.service(service).register({ ...options, ...check }));
  }

  async #probe(id: number, signal: AbortSignal): Promise<void> {
    const { result, note } = lookUp(this.#health, id);
    if (result === 'hang') await once(signal, 'abort');
    if (result !== 'passing') throw result === 'warning' ? new HealthWarning(note) : new Error(note);
  }

  health(command: Command): void {
    this.#health.set(command.target, command);
  }

  update({ target, status, note, weight }: Command): Promise<void> {
    return lookUp(this.#registrations, target).update({ status, note, weight });
  }

  deregister({ target }: Command): Promise<void> {
    return lookUp(this.#registrations, target).close();
  }

  async pick({ service }: Command): Promise<object> {
    const resolver = await cached(this.#resolvers, service, () => this.#client.service(service).resolver());
    return { instance: resolver.pick()?.id ?? null };
  }

  async picks({ service, count }: Command): Promise<object> {
    const resolver = await cached(this.#resolvers, service, () => this.#client.service(service).resolver());
    const counts: Record<string, number> = {};
    for (let i = 0; i < count; i++) {
      const id = resolver.pick()?.id ?? '';
      counts[id] = (counts[id] ?? 0) + 1;
    }
    return { counts };
  }

  async first_picks({ service, count }: Command): Promise<object> {
    const counts: Record<string, number> = {};
    for (let i = 0; i < count; i++) {
      const resolver = await this.#client.service(service).resolver();
      const id = resolver.pick()?.id ?? '';
      counts[id] = (counts[id] ?? 0) + 1;
      await resolver.close();
    }
    return { counts };
  }

  async watch({ id, prefix, heartbeat_ms, after }: Command): Promise<void> {
    const options = { prefix, heartbeat: heartbeat_ms, after, signal: this.#signalFor(id) };
    for await (const update of this.#client.kv.watch(options)) {
      if (update.type === 'snapshot') {
        this.#write({
          id,
          event: 'snapshot',
          items: update.items.map(({ key, value }) => ({ key, ...encode(value) })),
        });
      } else if (update.type === 'change') {
        const events = update.events.map(({ op, key, value }) => ({ op, key, ...encode(value) }));
        this.#write({ id, event: 'change', revision: update.revision, events });
      } else if (update.type === 'gap') {
        this.#write({ id, event: 'gap' });
      }
    }
  }

  async subscribe({ id, topic: name, heartbeat_ms }: Command): Promise<void> {
    const options = { from: 'first', heartbeat: heartbeat_ms, signal: this.#signalFor(id) } as const;
    for await (const update of this.#client.topic(name).subscribe(options)) {
      if (update.type === 'gap') this.#write({ id, event: 'gap' });
      for (const { topic, seq, value, headers = {} } of update.type === 'messages' ? update.messages : []) {
        this.#write({ id, event: 'message', topic, seq, headers, ...encode(value) });
      }
    }
  }

  async mirror({ prefix }: Command): Promise<object> {
    const mirror = await cached(this.#mirrors, prefix, () => this.#client.kv.mirror(prefix));
    return { keys: [...mirror.keys()], connected: mirror.isConnected };
  }

  block({ ms }: Command): undefined {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
  }

  get #client(): Coracle {
    if (!this.#connected) throw new Error('the first command must be connect');
    return this.#connected;
  }

  #signalFor(id: number): AbortSignal {
    const controller = new AbortController();
    this.#cancellations.set(id, controller);
    return controller.signal;
  }

  /** Waits for a `finish` command, or until `signal` aborts. */
  #finished(name: string, signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      const finish = (error?: string): void => {
        if (error === undefined) resolve();
        else reject(new Error(error));
      };
      this.#finishers.set(name, finish);
      signal?.addEventListener('abort', finish.bind(undefined, undefined));
      if (signal?.aborted) finish();
    });
  }
}
