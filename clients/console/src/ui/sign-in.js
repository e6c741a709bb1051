// Asks for a user name and password, or for a token.

import { identify, logIn } from '../api/account.js';
import { ApiError, ROOT } from '../api/http.js';
import { h } from './dom.js';
import { notice } from './text.js';

/**
 * Returns a function that draws the form.
 * @param {string} message Why the user has to sign in again, if they were signed in.
 * @param {() => void} redraw
 * @param {() => void} done
 * @returns {() => View}
 */
export function signInForm(message, redraw, done) {
  let usesToken = false;
  let isBusy = false;

  /** @type {(event: SubmitEvent & { currentTarget: HTMLFormElement }) => Promise<void>} */
  async function submit(event) {
    event.preventDefault();
    if (isBusy) return;
    const form = new FormData(event.currentTarget);
    const field = (/** @type {string} */ id) => /** @type {string} */ (form.get(id));
    isBusy = true;
    try {
      await (usesToken ? identify(cleanToken(field('token'))) : logIn(field('user').trim(), field('password')));
      done();
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      const wrong = usesToken ? 'The token is unknown, expired or revoked.' : 'The user name or password is wrong.';
      message = error.status === 401 ? wrong : `Cannot sign in: ${error.message}.`;
    }
    isBusy = false;
    redraw();
  }

  /** @type {() => void} */
  function toggle() {
    usesToken = !usesToken;
    message = '';
    redraw();
    document.querySelector('input')?.focus();
  }

  return () =>
    h(
      'main.sign-in',
      null,
      h(
        'form',
        { onsubmit: submit },
        h(
          'h1.brand',
          null,
          h('img', { src: 'console/icon.svg', alt: '', width: 26, height: 26 }),
          'Sign in to Coracle',
        ),
        h('div', { role: 'alert' }, message && notice('bad', message)),
        usesToken
          ? input('Token', 'token', 'password', 'off')
          : [
              input('User name', 'user', 'text', 'username'),
              input('Password', 'password', 'password', 'current-password'),
            ],
        h('button.primary', { type: 'submit' }, 'Sign in'),
        h(
          'button.quiet',
          { type: 'button', onclick: toggle },
          usesToken ? 'Use a password instead' : 'Use a token instead',
        ),
        !isSecureContext &&
          notice(
            'warn',
            `The connection to ${ROOT.host} is not encrypted, so others on the network can read your credentials.`,
          ),
      ),
    );
}

/** @type {(label: string, name: string, type: string, autocomplete: string) => View} */
function input(label, name, type, autocomplete) {
  return h(
    'label',
    { key: name },
    label,
    h('input', { name, type, autocomplete, required: true, autocapitalize: 'none', spellcheck: 'false' }),
  );
}

/** Removes what is often pasted together with a token. @type {(text: string) => string} */
function cleanToken(text) {
  const token = text
    .trim()
    .replace(/^(Bearer\s+|(export\s+)?CORACLE_TOKEN=)/i, '')
    .replace(/^(["'])(.*)\1$/, '$2');
  if (!/^[!-~]+$/.test(token)) throw new ApiError(400, { detail: 'a token has no spaces or non-ASCII characters' });
  return token;
}
