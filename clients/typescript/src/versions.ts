/** The versions that keys keep under a versioned prefix. */

import { checkOptions, integer } from './arguments.js';
import { READ, WRITE } from './core.js';
import type { Core, ReadOptions, WriteOptions } from './core.js';
import { InvalidError, ProtocolError } from './errors.js';
import type * as api from './generated/types.js';
import type { CommentOptions, Key } from './kv.js';
import { withQuery } from './transport/url.js';

/** One key, or the keys under a prefix. It must lie within one versioned prefix. */
export type VersionScope = { key: Key; prefix?: undefined } | { key?: undefined; prefix: Key };

export interface VersionListOptions extends ReadOptions {
  /** Starts with the versions at or before this revision. */
  revision?: number | undefined;
  /** How many versions to request at a time. */
  pageSize?: number | undefined;
}

export interface DiffOptions extends ReadOptions {
  /** Compares with this revision instead of the latest. */
  to?: number | undefined;
}

export interface RollbackOptions extends CommentOptions {
  /** Fails with `revision_mismatch` if a selected key has changed after this revision, such as the `to` of a diff. */
  ifUnchangedSince?: number | undefined;
}

const PAGE_SIZE = 1000;

export class Versions {
  readonly #core: Core;
  readonly #scope: VersionScope;

  /** @internal */
  constructor(core: Core, scope: VersionScope) {
    checkOptions(scope, ['key', 'prefix']);
    if ((scope.key === undefined) === (scope.prefix === undefined)) {
      throw new InvalidError('select the versions of either a key or a prefix');
    }
    this.#core = core;
    this.#scope = { ...scope };
  }

  /** Yields the versions, newest first. A deletion has no `entry`. */
  list(options: VersionListOptions = {}): AsyncGenerator<api.KeyVersion, void> {
    checkOptions(options, [...READ, 'revision', 'pageSize']);
    const target = withQuery('/v1/versions', { ...this.#scope, limit: options.pageSize ?? PAGE_SIZE });
    return this.#core.pages(target, options);
  }

  /** Returns all keys that differ between two revisions. Fails with `compacted` if a needed version is gone. */
  async diff(from: number, options: DiffOptions = {}): Promise<api.KeyDiff> {
    checkOptions(options, [...READ, 'to']);
    const query = { ...this.#scope, from: integer(from, 'from'), to: options.to, limit: PAGE_SIZE };
    const items = [];
    for (let cursor: string | undefined; ;) {
      const target = withQuery('/v1/versions/diff', { ...query, cursor });
      const page = await this.#core.fetch<api.KeyDiff>({ method: 'GET', target }, options);
      if (!Array.isArray(page.items)) throw new ProtocolError('the response to a diff has no items');
      items.push(...page.items);
      cursor = page.next_cursor;
      if (!cursor) return { ...page, items };
    }
  }

  /** Restores the state at `revision` atomically, which also deletes the keys that were created since. */
  async rollback(revision: number, options: RollbackOptions = {}): Promise<api.RolledBack> {
    checkOptions(options, [...WRITE, 'ifUnchangedSince', 'comment']);
    const { ifUnchangedSince, comment } = options;
    const target = withQuery('/v1/versions/rollback', {
      ...this.#scope,
      revision: integer(revision, 'revision'),
      if_unchanged_since: ifUnchangedSince === undefined ? undefined : integer(ifUnchangedSince, 'ifUnchangedSince'),
      comment,
    });
    return this.#core.fetch({ method: 'POST', target }, options);
  }

  /** Removes all versions except the current ones. `deleted` is their number. */
  async purge(options: WriteOptions = {}): Promise<api.Deleted> {
    return this.#core.write({ method: 'DELETE', target: withQuery('/v1/versions', this.#scope) }, options);
  }
}
