// Controls that filter and page a list. Their state is in the address, so that every view can be shared.

import { hrefWith, setParams } from '../router.js';
import { h } from './dom.js';
import { VERBATIM } from './fields.js';
import { name } from './text.js';

const TYPING_PAUSE_MS = 200;

/** @type {ReturnType<typeof setTimeout> | undefined} */
let typing;

/** @type {(...controls: View[]) => View} */
export function toolbar(...controls) {
  return h('div.toolbar', null, controls);
}

/** A text field that sets a parameter as the user types. @type {(route: Route, param: string, label: string) => View} */
export function searchBox(route, param, label) {
  /** @type {(event: { currentTarget: HTMLInputElement }) => void} */
  const oninput = ({ currentTarget: input }) => {
    clearTimeout(typing);
    typing = setTimeout(() => {
      const fields = [...document.querySelectorAll('input[type=search]')].filter(
        (it) => it instanceof HTMLInputElement,
      );
      // All fields are read, because the user may have moved to another one within the pause.
      if (input.isConnected) setParams(Object.fromEntries(fields.map((field) => [field.name, field.value.trim()])));
    }, TYPING_PAUSE_MS);
  };
  const value = route.params.get(param) ?? '';
  const labels = { placeholder: label, 'aria-label': label };
  return h('input', { key: param, name: param, type: 'search', value, oninput, ...labels, ...VERBATIM });
}

/** A menu that sets a parameter. An empty value removes it. @type {(route: Route, param: string, label: string, choices: [value: string, label: string][]) => View} */
export function menu(route, param, label, choices) {
  /** @type {(event: { currentTarget: HTMLSelectElement }) => void} */
  const onchange = ({ currentTarget }) => setParams({ [param]: currentTarget.value });
  const options = choices.map(([value, text]) => h('option', { key: value, value }, text));
  return h('select', { key: param, 'aria-label': label, value: route.params.get(param) ?? '', onchange }, options);
}

/**
 * Links that each set a parameter to one value. An empty value removes the parameter.
 * @type {(route: Route, param: string, label: string, choices: [value: string, label: string][], current?: string) => View}
 */
export function tabs(route, param, label, choices, current = route.params.get(param) ?? '') {
  const links = choices.map(([value, text]) =>
    h(
      'a',
      { key: value, href: hrefWith(route, { [param]: value }), 'aria-current': value === current && 'true' },
      name(text, 40),
    ),
  );
  return h('nav.tabs', { key: param, 'aria-label': label }, links);
}

/** Links to the next page and back to the first. @type {(route: Route, next: string | null | undefined, label?: string) => View} */
export function pager(route, next, label = 'Next page') {
  const isLater = route.params.has('cursor');
  if (!isLater && !next) return null;
  const onclick = () => scrollTo(0, 0);
  return h(
    'nav.pager',
    { 'aria-label': 'Pages' },
    isLater && h('a', { key: 'first', href: hrefWith(route, {}), onclick }, 'First page'),
    next && h('a', { key: 'next', href: hrefWith(route, { cursor: next }), onclick }, label),
    isLater && h('span.muted', null, 'Only the first page updates live.'),
  );
}
