/** The key-value store. */

import { checkOptions, flag, integer } from './arguments.js';
import { valueBody } from './body.js';
import { CALL, READ, WRITE } from './core.js';
import type { Core, ReadOptions, WriteOptions } from './core.js';
import { formatDuration } from './duration.js';
import type { Duration } from './duration.js';
import { entryOf } from './entry.js';
import { InvalidError, ProtocolError, isProblem } from './errors.js';
import { EXPIRY, expiryFields } from './expiry.js';
import type { ExpiryOptions, KeepExpiryOptions } from './expiry.js';
import type * as api from './generated/types.js';
import { Mirror } from './mirror.js';
import { liveId } from './session/session.js';
import type { Session } from './session/session.js';
import type { StreamOptions } from './stream.js';
import { encode, keyPath, withQuery } from './transport/url.js';
import type { Query } from './transport/url.js';
import { Value } from './value.js';
import type { ValueInput } from './value.js';
import { Versions } from './versions.js';
import type { VersionScope } from './versions.js';
import { WATCH, watch } from './watch.js';
import type { Watch, WatchOptions } from './watch.js';

/** Keys are bytes. A string stands for its UTF-8 encoding. */
export type Key = string | Uint8Array;

/** A key with its value. A key that is not UTF-8 has its bytes in `key_base64`, and a placeholder in `key`. */
export type Entry = api.Entry & { key: string; value: Value };

export type KvEvent = api.Event & { key: string } & ({ op: 'put'; value: Value } | { op: 'delete' });

/** The keys that start with `prefix`, or those from `start` up to but excluding `end`. */
export interface KeyRange {
  prefix?: Key | undefined;
  start?: Key | undefined;
  end?: Key | undefined;
}

export interface GetOptions extends ReadOptions {
  /** Reads the state at this revision. */
  revision?: number | undefined;
}

export interface ListOptions extends KeyRange, GetOptions {
  /** Selects the keys that contain this text, ignoring case. */
  contains?: string | undefined;
  order?: 'asc' | 'desc' | undefined;
  /** How many keys to request at a time. */
  pageSize?: number | undefined;
}

export interface CommentOptions extends WriteOptions {
  /** Is stored with the versions that the write creates under a versioned prefix. */
  comment?: string | undefined;
}

export interface VersionPolicyOptions extends WriteOptions {
  /** The number of versions per key, including the current one. The default is 20. */
  keep?: number | undefined;
  /** How long a deleted key keeps its versions. The default is 30 days. */
  keepDeleted?: Duration | undefined;
}

export interface DeleteOptions extends CommentOptions {
  /** Fails with `revision_mismatch` unless the key's `mod_revision` is this one. */
  ifMatch?: number | undefined;
  /** Returns the old entry in `previous`. */
  returnPrevious?: boolean | undefined;
}

export interface AppendOptions extends CommentOptions, ExpiryOptions {
  /** Deletes the key when this session ends. */
  session?: Session | undefined;
  /** Attaches the key to a new session with this TTL, of at most 24 hours. For a fixed deadline, use `expiresIn`. */
  ttl?: Duration | undefined;
}

export interface PutOptions extends DeleteOptions, AppendOptions, KeepExpiryOptions {
  /** Fails with `revision_mismatch` if the key exists. */
  ifAbsent?: boolean | undefined;
  /** Keeps the key attached to its session. Otherwise a write without `session` or `ttl` makes it permanent. */
  keepSession?: boolean | undefined;
}

const RANGE = ['prefix', 'start', 'end'] as const;
const GET = [...READ, 'revision'] as const;
const LIST = [...GET, ...RANGE, 'contains', 'order', 'pageSize'] as const;
const DELETE = [...WRITE, 'comment', 'ifMatch', 'returnPrevious'] as const;
const PUT = [...DELETE, ...EXPIRY, 'session', 'ttl', 'ifAbsent', 'keepSession', 'keepExpiry'] as const;

function writeQuery(options: PutOptions): Query {
  const { ifMatch, ifAbsent, returnPrevious, keepSession, session, ttl, comment } = options;
  return {
    if_match: ifMatch === undefined ? undefined : integer(ifMatch, 'ifMatch'),
    if_none_match: flag(ifAbsent, 'ifAbsent') ? '*' : undefined,
    return: flag(returnPrevious, 'returnPrevious') ? 'previous' : undefined,
    keep_session: keepSession,
    session: liveId(session),
    ttl: ttl === undefined ? undefined : formatDuration(ttl, 'ttl'),
    comment,
    ...expiryFields(options),
  };
}

function rangeTarget({ prefix, start, end }: KeyRange, query: Query = {}): string {
  return withQuery('/v1/kv', { prefix: prefix === '' ? undefined : prefix, start, end, ...query });
}

function policyTarget(prefix: Key): string {
  return `/v1/versions/policies?prefix=${encode(prefix, 'the prefix')}`;
}

export class Kv {
  readonly #core: Core;

  /** @internal */
  constructor(core: Core) {
    this.#core = core;
  }

  /** Returns the key's entry, or `undefined` if it does not exist. */
  async get(key: Key, options: GetOptions = {}): Promise<Entry | undefined> {
    checkOptions(options, GET);
    const target = withQuery(keyPath(key), { revision: options.revision });
    try {
      return entryOf(key, await this.#core.send({ method: 'GET', target, raw: true }, options));
    } catch (error) {
      if (isProblem(error, 'key_not_found')) return undefined;
      throw error;
    }
  }

  async put(key: Key, value: ValueInput, options: PutOptions = {}): Promise<api.Put> {
    checkOptions(options, PUT);
    const target = withQuery(keyPath(key), writeQuery(options));
    return this.#core.fetch({ method: 'PUT', target, ...valueBody(value) }, options);
  }

  /** Writes to a new key that consists of `folder` and 20 digits. Such keys sort in the order of writing. */
  async append(folder: Key, value: ValueInput, options: AppendOptions = {}): Promise<api.Put & { key: string }> {
    checkOptions(options, [...WRITE, ...EXPIRY, 'comment', 'session', 'ttl']);
    const target = withQuery(`/v1/kv?key=${encode(folder, 'the folder')}`, writeQuery(options));
    return this.#core.fetch({ method: 'POST', target, ...valueBody(value) }, options);
  }

  /**
   * Sets a key's deadline to a duration from now or to a date, and keeps its value. The deadline replaces the key's
   * session, if any. It fails with `key_not_found` if the key does not exist.
   */
  async expire(key: Key, when: Duration | Date, options: DeleteOptions = {}): Promise<api.Put> {
    checkOptions(options, DELETE);
    if ((when as unknown) === undefined) throw new InvalidError('expire needs a duration or a Date');
    return this.#keepValue(key, {
      ...options,
      ...(typeof when === 'object' ? { expiresAt: when } : { expiresIn: when }),
    });
  }

  /** Makes a key permanent, and keeps its value. It fails with `key_not_found` if the key does not exist. */
  async persist(key: Key, options: DeleteOptions = {}): Promise<api.Put> {
    checkOptions(options, DELETE);
    return this.#keepValue(key, options);
  }

  /** Deletes a key. If it did not exist, `deleted` is 0. */
  async delete(key: Key, options: DeleteOptions = {}): Promise<api.Deleted> {
    checkOptions(options, DELETE);
    return this.#core.fetch({ method: 'DELETE', target: withQuery(keyPath(key), writeQuery(options)) }, options);
  }

  /** Deletes a range of keys, which is not atomic. Deleting every key requires `all: true`. */
  async deleteRange(options: KeyRange & CommentOptions & { all?: boolean | undefined }): Promise<api.Deleted> {
    checkOptions(options, [...WRITE, ...RANGE, 'all', 'comment']);
    const { all, comment } = options;
    return this.#core.fetch({ method: 'DELETE', target: rangeTarget(options, { all, comment }) }, options);
  }

  /** Returns all entries in a range, as of one revision. */
  async list(options: ListOptions = {}): Promise<Entry[]> {
    const entries = [];
    for await (const entry of this.scan(options)) entries.push(entry);
    return entries;
  }

  /** Like {@link list}, but reads one page at a time. */
  scan(options: ListOptions = {}): AsyncGenerator<Entry, void> {
    return this.#pages(options, false);
  }

  /** Returns the keys in a range, without reading their values. */
  async keys(options: ListOptions = {}): Promise<string[]> {
    const keys = [];
    for await (const entry of this.#pages(options, true)) keys.push(entry.key);
    return keys;
  }

  async count(options: Omit<ListOptions, 'order' | 'pageSize'> = {}): Promise<number> {
    checkOptions(options, [...GET, ...RANGE, 'contains']);
    const { contains, revision } = options;
    let total = 0;
    let cursor: string | undefined;
    do {
      const position = cursor === undefined ? { revision } : { cursor };
      const target = rangeTarget(options, { count_only: true, contains, ...position });
      const page = await this.#core.fetch<{ count?: number; next_cursor?: string | null }>(
        { method: 'GET', target },
        options,
      );
      if (page.count === undefined) throw new ProtocolError('the response to counting keys has no count');
      total += page.count;
      cursor = page.next_cursor ?? undefined;
    } while (cursor !== undefined);
    return total;
  }

  /** Returns the versions of a key that are still in the history, newest last. A deletion has no `entry`. */
  async history(key: Key, options: ReadOptions = {}): Promise<api.KvVersion[]> {
    checkOptions(options, READ);
    const versions = [];
    const target = withQuery(keyPath(key), { history: true });
    for await (const version of this.#core.pages<api.KvVersion>(target, options)) versions.push(version);
    return versions.sort((a, b) => a.revision - b.revision);
  }

  /** Returns a handle to the versions of a `key` or a `prefix` under a versioned prefix. */
  versions(scope: VersionScope): Versions {
    return new Versions(this.#core, scope);
  }

  /** Makes each key under a prefix keep its last versions, or changes the given settings of the prefix's policy. */
  async setVersionPolicy(prefix: Key, options: VersionPolicyOptions = {}): Promise<api.VersionPolicy> {
    checkOptions(options, [...WRITE, 'keep', 'keepDeleted']);
    const { keep, keepDeleted } = options;
    const keep_deleted = keepDeleted === undefined ? undefined : formatDuration(keepDeleted, 'keepDeleted');
    const target = withQuery(policyTarget(prefix), { keep, keep_deleted, merge: true });
    return this.#core.fetch({ method: 'PUT', target }, options);
  }

  /** Returns the versioned prefixes that the caller may read. */
  async versionPolicies(options: ReadOptions = {}): Promise<api.VersionPolicy[]> {
    return (await this.#core.read<api.VersionPolicies>('/v1/versions/policies', options)).items;
  }

  /** Stops keeping versions under a prefix, and removes them. The keys stay. If there was no policy, `deleted` is 0. */
  async deleteVersionPolicy(prefix: Key, options: WriteOptions = {}): Promise<api.Deleted> {
    return this.#core.write({ method: 'DELETE', target: policyTarget(prefix) }, options);
  }

  /** Watches one `key` or a range: first a snapshot, then every change. */
  watch(options: KeyRange & WatchOptions & { key?: Key | undefined } = {}): Watch<Entry, KvEvent> {
    checkOptions(options, [...WATCH, ...RANGE, 'key']);
    const { key, prefix, start, end, ...rest } = options;
    if (key !== undefined && (prefix ?? start ?? end) !== undefined) {
      throw new InvalidError('watch either a key or a range');
    }
    return watch(this.#core, key === undefined ? rangeTarget(options) : keyPath(key), rest);
  }

  /** Returns a copy of the keys under `prefix` that stays current until it is closed. */
  async mirror(prefix: string, options: StreamOptions = {}): Promise<Mirror> {
    checkOptions(options, [...CALL, 'heartbeat']);
    encode(prefix, 'the prefix');
    return new Mirror(this.#core, rangeTarget({ prefix }), options).start(this.#core, options.signal);
  }

  #keepValue(key: Key, options: PutOptions): Promise<api.Put> {
    const target = withQuery(keyPath(key), { keep_value: true, ...writeQuery(options) });
    return this.#core.fetch({ method: 'PUT', target }, options);
  }

  #pages(options: ListOptions, keysOnly: boolean): AsyncGenerator<Entry, void> {
    checkOptions(options, LIST);
    const { contains, order, pageSize = 1000 } = options;
    const query = { contains, order, limit: pageSize, keys_only: keysOnly || undefined };
    return this.#core.pages(rangeTarget(options, query), options);
  }
}
