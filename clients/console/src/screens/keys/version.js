// The screen of a key at a past revision: what the change did, and the value that it left.

import { defineScreen } from '../../live/visit.js';
import { href } from '../../router.js';
import { h } from '../../ui/dom.js';
import { answer, heading, hint, name, section } from '../../ui/text.js';
import { valueBlock } from '../../ui/value.js';
import { keyHref, keyOf, labelOf, parseRevision } from './address.js';
import { entryDiff } from './diff-view.js';
import { downloadButton, entryFacts, mayAffect, readEntry, readPastEntry } from './entry.js';
import { historySection, loadKeyHistory, whenAndWho } from './history.js';

/** @typedef {import('./entry.js').Entry} Entry */
/** A version is `null` if the key did not exist, and `undefined` if that is no longer known. @typedef {{ address: string, before?: Entry | null, after?: Entry | null, diff: View }} Comparison */

export const versionScreen = defineScreen({
  /** The past is read once, which also keeps it on the screen after it is compacted. @type {() => { comparison: Comparison | null }} */
  local: () => ({ comparison: null }),

  async load(reader, route, local) {
    const [key, revision] = [keyOf(route), parseRevision(route.params.get('revision') ?? '')];
    const [current, history] = await Promise.all([
      readEntry(reader, key),
      loadKeyHistory(reader, key, route.params.get('cursor')),
    ]);
    const address = keyHref(key, { revision });
    if (local.comparison?.address !== address) {
      const after = current?.mod_revision === revision ? current : await readPastEntry(reader, key, revision);
      const before =
        after?.version === 1 ? null : await readPastEntry(reader, key, (after?.mod_revision ?? revision) - 1);
      const isKnown = before !== undefined && after !== undefined;
      local.comparison = { address, before, after, diff: isKnown && entryDiff(before, after) };
    }
    return { key, revision, current, history, ...local.comparison };
  },

  dependsOn: (family, changed, _, { key }) => mayAffect(key, family, changed),

  view({ key, revision, current, history, before, after, diff }, { route }) {
    const [label, changedAt] = [labelOf(key), after?.mod_revision ?? revision];
    const change = history.changes.find((it) => it.revision === changedAt);
    const verb = !after ? 'deleted' : after.version === 1 ? 'created' : 'changed';
    const hasChange = after || (after === null && before);
    const isCurrent = after && current?.mod_revision === after.mod_revision;
    return [
      heading(`Revision ${revision}`, {
        parents: [
          ['Keys', href(['keys'])],
          [label, keyHref(key)],
        ],
        actions: after && downloadButton(key, after),
      }),
      answer(
        hasChange && [name(label), ` was ${verb}`, whenAndWho(change) ?? ` at revision ${changedAt}`, '.'],
        !hasChange &&
          (after === null
            ? [name(label), ` did not exist at revision ${revision}.`]
            : `Revision ${revision} is no longer retained.`),
        isCurrent
          ? ' This is the current version.'
          : current && [' See the ', h('a', { href: keyHref(key) }, 'current version'), '.'],
        after && !current && ' The key has since been deleted.',
      ),
      after && entryFacts(after),
      h(
        'div.columns',
        null,
        historySection(key, history, route, changedAt),
        hasChange &&
          section(
            'What changed',
            diff || hint('The previous version is no longer retained, so there is nothing to compare with.'),
          ),
      ),
      after && section('Value', valueBlock(after)),
    ];
  },
});
