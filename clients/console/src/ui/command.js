// Shows commands that the user can copy.

import { account } from '../api/account.js';
import { curl } from '../api/curl.js';
import { h } from './dom.js';
import { shorten } from './format.js';

/** A longer command is shortened on the screen, but copied in full. */
const SHOWN_LENGTH = 4000;

/** The curl commands for some requests, with a button that copies them. @type {(...requests: import('../api/http.js').Request[]) => View} */
export function command(...requests) {
  const text = requests.map((request) => curl(request, account.me?.closed ?? false)).join('\n');
  return h('div.command', null, h('pre', null, shorten(text, SHOWN_LENGTH)), copyButton(text));
}

/**
 * What a screen shows when there is nothing to list: a sentence, and the command that would fill it.
 * @type {(sentence: View, ...requests: import('../api/http.js').Request[]) => View}
 */
export function empty(sentence, ...requests) {
  return h('div.empty', null, h('p', null, sentence), command(...requests));
}

/** @type {(text: string) => View} */
function copyButton(text) {
  /** @type {(event: { currentTarget: HTMLElement }) => void} */
  const onclick = ({ currentTarget: button }) => {
    button.dataset.result = copy(text) ? 'Copied' : 'Not copied';
    setTimeout(() => delete button.dataset.result, 1500);
  };
  return h('button.copy', { type: 'button', onclick }, h('span', null, 'Copy'));
}

/** `navigator.clipboard` does not exist over plain HTTP, but the copy command works everywhere. @type {(text: string) => boolean} */
function copy(text) {
  /** @type {(event: ClipboardEvent) => void} */
  const fill = (event) => {
    event.clipboardData?.setData('text/plain', text);
    event.preventDefault();
  };
  document.addEventListener('copy', fill);
  const isCopied = document.execCommand('copy');
  document.removeEventListener('copy', fill);
  return isCopied;
}
