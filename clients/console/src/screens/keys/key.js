// The screen of one key: its value, its last change and its history, or the editor.

import { may } from '../../api/account.js';
import { defineScreen } from '../../live/visit.js';
import { h } from '../../ui/dom.js';
import { actionButton } from '../../ui/result.js';
import { answer, button, hint, name, notice, objectLink, section } from '../../ui/text.js';
import { sizeOf, valueBlock } from '../../ui/value.js';
import { SLASH, folderHref, keyHeading, keyHref, keyOf, labelOf } from './address.js';
import { deleteKey } from './delete.js';
import { entryDiff } from './diff-view.js';
import {
  EDITABLE_BYTES,
  contentTypeField,
  isEdited,
  reviewAndSave,
  startDraft,
  valueField,
  whyNotEditable,
} from './editor.js';
import { downloadButton, entryFacts, mayAffect, readEntry, readPastEntry } from './entry.js';
import { historySection, loadKeyHistory, whenAndWho } from './history.js';

/** @typedef {import('./editor.js').Draft} Draft */
/** @typedef {import('./entry.js').Entry} Entry */
/** @typedef {{ draft: Draft | null }} Local */
/** @typedef {import('../../live/visit.js').Context<Local>} Context */
/**
 * @typedef {object} Data
 * @property {Uint8Array} key
 * @property {Entry | null} entry
 * @property {import('./history.js').KeyHistory} history
 * @property {import('./history.js').Change | undefined} last The change that led to the current state, if it is known.
 * @property {View} lastDiff
 * @property {string | null} obstacle Why the value cannot be edited.
 * @property {View} conflictDiff How the key differs from the draft's base.
 */

/** @type {import('../../live/visit.js').Screen<Data, Local>} */
const screen = {
  local: () => ({ draft: null }),

  async load(reader, route, local) {
    const [key, cursor] = [keyOf(route), route.params.get('cursor')];
    const [entry, history] = await Promise.all([readEntry(reader, key), loadKeyHistory(reader, key, cursor)]);
    const { changes } = cursor ? await loadKeyHistory(reader, key, null) : history;
    const last = changes.find((it) => (entry ? it.revision === entry.mod_revision : it.op === 'delete'));
    // Comparing large values after every change would be costly. The screen of each version still does it.
    const isCompared = last && (!entry || (entry.version > 1 && sizeOf(entry) <= EDITABLE_BYTES));
    const previous = isCompared && (await readPastEntry(reader, key, last.revision - 1));
    return {
      key,
      entry,
      history,
      last,
      lastDiff: previous && entryDiff(previous, entry),
      obstacle: entry && whyNotEditable(entry),
      conflictDiff: local.draft && entry && isOutdated(local.draft, entry) && entryDiff(local.draft.base, entry),
    };
  },

  dependsOn: (family, changed, _, { key }) => mayAffect(key, family, changed),

  hasUnsavedWork: ({ draft }) => draft !== null && isEdited(draft),

  view: (data, context) => (context.local.draft ? editing(data, context.local.draft, context) : reading(data, context)),
};

export const keyScreen = defineScreen(screen);
/** The same address segment names another key in base64, and a separate screen keeps their drafts apart. */
export const binaryKeyScreen = defineScreen({ ...screen });

/** @type {(draft: Draft, current: Entry | null) => boolean} */
function isOutdated({ base }, current) {
  return base?.mod_revision !== current?.mod_revision;
}

/** @type {(data: Data, context: Context) => View} */
function reading(data, { route, local, redraw }) {
  const { key, entry, history, lastDiff, obstacle } = data;
  const edit = () => {
    local.draft = startDraft(entry);
    redraw();
    document.querySelector('textarea')?.focus();
  };
  const isEditable = !obstacle && may('write', 'kv', labelOf(key));
  const folder = key.at(-1) === SLASH ? key : Uint8Array.of(...key, SLASH);
  return [
    keyHeading(key, [
      button('Versions', () => location.assign(keyHref(key, { versions: true }))),
      entry && downloadButton(key, entry),
      entry &&
        may('write', 'kv', labelOf(key)) &&
        actionButton('Delete', () => deleteKey(key, entry), { class: 'danger' }),
      isEditable && button(entry ? 'Edit' : 'Create', edit, 'primary'),
    ]),
    answer(stateSentence(data)),
    entry
      ? [
          entryFacts(entry),
          section('Value', valueBlock(entry), obstacle && hint(obstacle, ' Download it to get its exact bytes.')),
        ]
      : hint('If you meant a folder, open ', h('a', { href: folderHref(folder) }, name(labelOf(folder))), '.'),
    h('div.columns', null, historySection(key, history, route), lastDiff && section('Last change', lastDiff)),
  ];
}

/** @type {(data: Data) => View} */
function stateSentence({ key, entry, last }) {
  const subject = name(labelOf(key));
  if (!entry) return [subject, last ? [' was deleted', whenAndWho(last), '.'] : ' does not exist.'];
  return [
    subject,
    entry.version === 1 ? ' was created' : ' was last changed',
    whenAndWho(last) ?? ` at revision ${entry.mod_revision}`,
    '.',
    entry.session && [
      ' By default, it is deleted when ',
      objectLink('sessions', entry.session, 'its session'),
      ' ends.',
    ],
  ];
}

/** @type {(data: Data, draft: Draft, context: Context) => View} */
function editing({ key, entry, last, conflictDiff }, draft, { local, redraw, reload }) {
  const isConflict = isOutdated(draft, entry);
  const discard = () => {
    if (isEdited(draft) && !confirm('Discard your unsaved changes?')) return;
    local.draft = null;
    redraw();
  };
  /** @type {(event: SubmitEvent) => Promise<void>} */
  const onsubmit = async (event) => {
    event.preventDefault();
    if ((await reviewAndSave(key, draft, entry)) === 'saved') local.draft = null;
    reload();
  };
  const happened = !entry ? 'deleted' : draft.base ? 'changed' : 'created';
  const author = last?.principal && [' by ', name(last.principal)];
  const conflict = ['This key was ', happened, author, ' while you were editing. Your draft is kept, but not saved.'];
  return [
    keyHeading(key),
    answer(
      draft.base ? 'You are editing ' : 'You are creating ',
      name(labelOf(key)),
      '. You can review the change before it is saved.',
    ),
    h(
      'form.editor',
      { onsubmit },
      !draft.base && contentTypeField(draft, redraw),
      valueField(draft, key, redraw),
      // This is below the text field, so that it does not move what the user is typing.
      h('div.conflict', { role: 'alert' }, isConflict && notice('warn', conflict)),
      h(
        'div.actions',
        null,
        h(
          'button.primary',
          { type: 'submit', disabled: draft.base !== null && !isConflict && !isEdited(draft) },
          !entry ? 'Review and create' : isConflict ? 'Review and overwrite' : 'Review and save',
        ),
        button(isEdited(draft) ? 'Discard draft' : 'Cancel', discard),
      ),
    ),
    isConflict && conflictDiff && section('Their change', conflictDiff),
  ];
}
