// The screen that creates a key.

import { may } from '../../api/account.js';
import { defineScreen } from '../../live/visit.js';
import { href } from '../../router.js';
import { h } from '../../ui/dom.js';
import { VERBATIM } from '../../ui/fields.js';
import { perform } from '../../ui/result.js';
import { answer, heading, notice } from '../../ui/text.js';
import { folderHref, keyHref, toBytes } from './address.js';
import { contentTypeField, isEdited, reviewAndSave, startDraft, valueField } from './editor.js';

export const createScreen = defineScreen({
  /** `name` is `null` until the user changes it. @type {() => { name: string | null, draft: import('./editor.js').Draft }} */
  local: () => ({ name: null, draft: startDraft(null) }),

  load: () => Promise.resolve(null),

  hasUnsavedWork: ({ draft }) => isEdited(draft),

  view(_, { route, local, redraw }) {
    const prefix = route.params.get('new') ?? '';
    const name = local.name ?? prefix;
    const key = toBytes(name);
    const isAllowed = may('write', 'kv', name);
    /** @type {(event: { currentTarget: HTMLInputElement }) => void} */
    const oninput = ({ currentTarget }) => {
      local.name = currentTarget.value;
      redraw();
    };
    /** @type {(event: SubmitEvent) => void} */
    const onsubmit = (event) => {
      event.preventDefault();
      void perform(async () => {
        const outcome = await reviewAndSave(key, local.draft, null);
        if (outcome === 'saved') {
          local.draft = startDraft(null);
          location.replace(keyHref(key));
        }
        const existing = h('a', { href: keyHref(key) }, 'this key exists');
        return (
          outcome === 'conflict' && notice('warn', 'Nothing was created, because ', existing, '. Your draft is kept.')
        );
      });
    };
    return [
      heading('New key', { parents: [['Keys', href(['keys'])]] }),
      answer('Name the key and enter its value. An existing key is never replaced.'),
      h(
        'form.editor',
        { onsubmit },
        h('label.name', null, 'Key', h('input', { value: name, required: true, oninput, ...VERBATIM })),
        name !== '' && !isAllowed && notice('warn', 'You may not write a key with this name.'),
        name !== name.trim() && notice('warn', 'The name starts or ends with a space, which becomes part of the key.'),
        contentTypeField(local.draft, redraw),
        valueField(local.draft, key, redraw),
        h(
          'div.actions',
          null,
          h('button.primary', { type: 'submit', disabled: !isAllowed }, 'Review and create'),
          h('a', { href: folderHref(toBytes(prefix)) }, 'Cancel'),
        ),
      ),
    ];
  },
});
