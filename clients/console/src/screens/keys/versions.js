// The screen of the versions that a key or a folder keeps: who changed what and why, and the way back.
//
// `at=N` shows the change at revision N, or with `from=M` all changes since revision M.
// `restore=N` shows what a rollback to revision N would do.

import { may, scopes } from '../../api/account.js';
import { ApiError } from '../../api/http.js';
import { defineScreen } from '../../live/visit.js';
import { href, hrefWith } from '../../router.js';
import { empty } from '../../ui/command.js';
import { pager } from '../../ui/controls.js';
import { h } from '../../ui/dom.js';
import { count, plural } from '../../ui/format.js';
import { actionButton } from '../../ui/result.js';
import { table } from '../../ui/table.js';
import { answer, heading, hint, name, notice, relativeTime, section, timeOfDay } from '../../ui/text.js';
import { folderHref, fromWire, keyHref, keyOf, labelOf, parseRevision, prefixOf, toText } from './address.js';
import { mayAffect } from './entry.js';
import { comparisonView, confirmRollback, hasRollback, loadChange, loadRollback } from './rollback.js';

/** @typedef {import('./rollback.js').Scope} Scope */
/**
 * @typedef {object} Data
 * @property {Scope} scope
 * @property {Schemas['KeyVersions']} [page] Absent if no policy covers the scope.
 * @property {Schemas['VersionPolicy'][]} [policies] Loaded only if there is no page.
 * @property {number} [revision] The selected revision.
 * @property {import('./rollback.js').Comparison} [comparison]
 */

const PAGE_SIZE = 20;

export const versionsScreen = defineScreen({
  /** The comment of a rollback that conflicted is offered again. */
  local: () => ({ comment: '' }),

  /** @type {(reader: Reader, route: Route) => Promise<Data>} */
  async load(reader, route) {
    const { params } = route;
    const scope = route.path.length > 0 ? { key: keyOf(route) } : { prefix: prefixOf(route) };
    /** @type {Schemas['KeyVersions']} */
    let page;
    try {
      page = await reader.get('v1/versions', {
        ...scope,
        keys_only: true,
        limit: PAGE_SIZE,
        cursor: params.get('cursor'),
      });
    } catch (error) {
      if (!(error instanceof ApiError && 'reason' in error.problem && error.problem.reason === 'not_versioned'))
        throw error;
      /** @type {Schemas['VersionPolicies']} */
      const { items } = await reader.get('v1/versions/policies');
      return { scope, policies: items };
    }
    const selected = params.get('restore') ?? params.get('at');
    const revision = selected === null ? page.items.at(0)?.revision : parseRevision(selected);
    if (revision === undefined) return { scope, page };
    const from = params.has('from') ? parseRevision(params.get('from') ?? '') : undefined;
    const comparison = await (params.has('restore') ? loadRollback : loadChange)(reader, scope, revision, from);
    return { scope, page, revision, comparison };
  },

  dependsOn(family, changed, _, { scope, page }) {
    if (!page) return false;
    if (scope.key) return mayAffect(scope.key, family, changed);
    return family === 'kv' && (changed === null || changed.startsWith(toText(scope.prefix) ?? ''));
  },

  view(data, { route, local }) {
    const { scope, page } = data;
    const label = labelOf(scope.key ?? scope.prefix);
    /** @type {[string, string][]} */
    const parents = [['Keys', href(['keys'])]];
    if (label) parents.push([label, scope.key ? keyHref(scope.key) : folderHref(scope.prefix)]);
    if (!page) return [heading('Versions', { parents }), notVersioned(label, data.policies ?? [])];
    const latest = !route.params.has('cursor') && page.items.at(0);
    return [
      heading('Versions', { parents }),
      answer(
        scope.key ? name(label) : label ? ['Each key under ', name(label)] : 'Each key',
        ` keeps its last ${plural(page.policy.keep, 'version')}.`,
        latest && latest.time && [' The last change was ', relativeTime(latest.time)],
        latest && latest.time && [latest.principal && [' by ', name(latest.principal)], '.'],
      ),
      route.params.has('restore') ? rollbackSection(data, route, local) : changeSection(data, route),
      section(
        'Kept versions',
        page.items.length > 0 ? versionTable(page.items, data, route) : hint('No change has been recorded yet.'),
        pager(route, page.next_cursor, 'Older versions'),
        hint(`A deleted key keeps its versions for ${page.policy.keep_deleted}.`),
      ),
    ];
  },
});

/** @type {(label: string, policies: Schemas['VersionPolicy'][]) => View} */
function notVersioned(label, policies) {
  const prefixOfPolicy = (/** @type {Schemas['VersionPolicy']} */ it) => fromWire(it.prefix, it.prefix_base64);
  /** @type {(policy: Schemas['VersionPolicy']) => View} */
  const link = (policy) =>
    h('a', { href: folderHref(prefixOfPolicy(policy), { versions: true }) }, name(labelOf(prefixOfPolicy(policy))));
  const prefix = label.slice(0, label.lastIndexOf('/') + 1) || label || 'config/';
  return [
    answer(
      label ? [name(label), ' is not within a versioned prefix.'] : 'Only keys under a versioned prefix keep versions.',
    ),
    policies.length > 0 &&
      table('Versioned prefixes', policies, (it) => labelOf(prefixOfPolicy(it)), [
        { label: 'Versioned prefix', kind: 'wide', cell: link },
        { label: 'Versions per key', kind: 'number', cell: (it) => count(it.keep) },
      ]),
    may('configure', 'kv', prefix) &&
      empty('Keep versions under a prefix:', { method: 'PUT', path: 'v1/versions/policies', params: { prefix } }),
  ];
}

/** Returns the address of this screen and page with another selection. @type {(route: Route, selection: { at?: number, from?: number, restore?: number }) => string} */
function selecting(route, { at, from, restore }) {
  return hrefWith(route, { at, from, restore, cursor: route.params.get('cursor') });
}

/** @type {(versions: Schemas['KeyVersion'][], data: Data, route: Route) => View} */
function versionTable(versions, { scope, revision: selected }, route) {
  const keyOfVersion = (/** @type {Schemas['KeyVersion']} */ it) => fromWire(it.key, it.key_base64);
  /** @type {(version: Schemas['KeyVersion']) => View} */
  const link = ({ revision }) =>
    h(
      'a',
      {
        href: selecting(route, { at: revision }),
        'aria-current': revision === selected && 'true',
        onclick: () => scrollTo(0, 0),
      },
      revision,
    );
  /** @type {(version: Schemas['KeyVersion']) => View} */
  const compareLink = ({ revision }) => {
    if (selected === undefined || revision === selected) return null;
    const range = { from: Math.min(revision, selected), at: Math.max(revision, selected) };
    return h('a', { href: selecting(route, range), onclick: () => scrollTo(0, 0) }, `Compare with ${selected}`);
  };
  return table('Versions', versions, (it) => `${it.revision} ${it.key ?? it.key_base64}`, [
    { label: 'Revision', kind: 'tight', cell: link },
    { label: 'Time', kind: 'tight', cell: ({ time }) => (time ? timeOfDay(time) : 'before versioning') },
    !scope.key && {
      label: 'Key',
      cell: (it) => h('a', { href: keyHref(keyOfVersion(it), { versions: true }) }, name(labelOf(keyOfVersion(it)))),
    },
    { label: 'Change', cell: describeChange },
    versions.some((it) => it.principal) && { label: 'Author', cell: (it) => it.principal && name(it.principal) },
    { label: 'Comment', kind: 'wide', cell: (it) => it.comment && name(it.comment, 512) },
    { label: 'Compare', kind: 'tight', cell: compareLink },
  ]);
}

/** @type {(data: Data, route: Route) => View} */
function changeSection({ revision, comparison }, route) {
  if (revision === undefined || !comparison) return null;
  const from = route.params.get('from');
  const link = (/** @type {string} */ text, /** @type {number} */ restore) =>
    h('a', { href: selecting(route, { restore }) }, text);
  return section(
    from ? `Change from revision ${from} to ${revision}` : `Change at revision ${revision}`,
    comparisonView(comparison, 'No selected key has changed.'),
    hint(
      'Preview a rollback to ',
      comparison.diff && [link('before this change', comparison.diff.from), ' or to '],
      link('after this change', revision),
      '.',
    ),
  );
}

/** @type {(data: Data, route: Route, local: { comment: string }) => View} */
function rollbackSection({ scope, revision, comparison }, route, local) {
  if (revision === undefined || !comparison) return null;
  const label = labelOf(scope.key ?? scope.prefix);
  const mayWrite = scope.key
    ? may('write', 'kv', label)
    : scopes('write', 'kv').prefixes.some((it) => label.startsWith(it));
  const rollBack = async () => {
    const outcome = await confirmRollback(scope, comparison, local.comment);
    if (!outcome) return null;

    local.comment = outcome.error ? outcome.values.comment : '';
    if (outcome.error) return notice('warn', 'Nothing was rolled back, because a key has changed since the preview.');
    location.assign(hrefWith(route, { restore: null }));
    return null;
  };
  return section(
    `Rollback to revision ${revision}`,
    comparisonView(comparison, 'A rollback would change nothing.'),
    hasRollback(comparison) &&
      (mayWrite
        ? h('div.actions', null, actionButton('Roll back', rollBack, { class: 'danger' }))
        : hint('A rollback requires the permission to write these keys.')),
  );
}

/** @type {(version: { entry?: object | null, cause?: string | null }) => string} */
function describeChange({ entry, cause }) {
  if (entry) return 'written';
  if (cause === 'expired') return 'expired';
  return cause ? 'deleted with its session' : 'deleted';
}
