// Asks for confirmation of an action, shows it as a curl command, and sends it. Every write goes through this dialog.

import { account } from '../api/account.js';
import { ApiError, readJson, send } from '../api/http.js';
import { command } from './command.js';
import { h, render } from './dom.js';
import { fieldView, initialValues, shownFields } from './fields.js';
import { notice } from './text.js';

/** @typedef {import('../api/http.js').Request} Request */
/**
 * @typedef {object} Action
 * @property {View} title A question, such as "Break the lock deploy?".
 * @property {View} detail What will happen.
 * @property {string} label The text of the button that confirms.
 * @property {boolean} [isDestructive]
 * @property {import('./fields.js').Field[]} [fields]
 * @property {() => Promise<string | false>} [obstacle] Checks for a reason not to send, if a request has no precondition.
 * @property {(values: import('./fields.js').Values) => Request[]} requests These are sent in order, up to the first failure that the caller does not handle.
 * @property {string[]} [handles] Error codes that the caller deals with. Such an error counts as a response.
 */
/** @typedef {{ responses: unknown[], error?: ApiError, values: import('./fields.js').Values }} Outcome */

const TIMEOUT_MS = 30_000;

/**
 * Resolves when the dialog closes: to the responses, with the first handled one that is an error as `error`, or to
 * `null` if the action was cancelled or failed. Some requests may have been applied even then, so always reload.
 * @type {(action: Action) => Promise<Outcome | null>}
 */
export function confirmAction(action) {
  const dialog = document.createElement('dialog');
  /** @type {unknown[]} */
  const responses = [];
  /** @type {Outcome | null} */
  let outcome = null;
  /** @type {View} */
  let failure = null;
  const { fields = [] } = action;
  const values = initialValues(fields);
  let idempotencyKey = randomKey();
  let isBusy = false;
  /** Whether an attempt of the current request may have been applied. */
  let isUnknown = false;

  /** @type {(event: SubmitEvent) => Promise<void>} */
  async function submit(event) {
    event.preventDefault();
    if (isBusy || outcome) return;
    isBusy = true;
    failure = null;
    draw();

    // After an unknown result, the obstacle may be this action's own effect. Only the retry can tell.
    const obstacle = !isUnknown && (await findObstacle(action, values));
    if (obstacle) failure = notice('bad', 'Nothing was sent. ', obstacle);
    else if (dialog.open) await sendRemaining();

    isBusy = false;
    if (outcome) dialog.close();
    else draw();
  }

  /** @type {() => Promise<void>} */
  async function sendRemaining() {
    const requests = action.requests(values);
    try {
      for (const request of requests.slice(responses.length)) {
        responses.push(await sendOne(request, idempotencyKey, action.handles));
        [idempotencyKey, isUnknown] = [randomKey(), false];
      }
      outcome = { responses, error: responses.find((it) => it instanceof ApiError), values };
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      // A retry that was turned away before its key was looked up reveals nothing about the earlier attempt.
      isUnknown = isUncertain(error) || (isUnknown && (error.isTemporary || [401, 403].includes(error.status)));
      // A retry with the same key is applied at most once. After a rejection, it would only repeat the rejection.
      if (!isUnknown) idempotencyKey = randomKey();
      failure = failureNotice(error, isUnknown, responses.length, requests.length);
    }
  }

  /** @type {() => void} */
  function draw() {
    const needsInput = fields.some((it) => !it.isOptional || it.rows);
    const controls = shownFields(fields, values).map((field, index) => {
      const state = { value: values[field.name], isLocked: isBusy || isUnknown, hasFocus: needsInput && index === 0 };
      return fieldView(field, state, (value) => {
        values[field.name] = value;
        draw();
      });
    });

    const form = h(
      'form',
      { onsubmit: submit },
      h('h2', { id: 'dialog-title' }, action.title),
      h('div.detail', null, action.detail),
      controls.length > 0 && h('div.fields', null, controls),
      h('p.hint', null, 'The same with curl:'),
      command(...action.requests(values)),
      h('div', { role: 'alert' }, failure),
      h(
        'div.actions',
        null,
        h(
          'button',
          { key: 'cancel', type: 'button', autofocus: !needsInput, disabled: isBusy, onclick: () => dialog.close() },
          'Cancel',
        ),
        h(
          'button',
          {
            key: 'confirm',
            type: 'submit',
            class: action.isDestructive ? 'primary danger' : 'primary',
            'aria-disabled': String(isBusy),
            onclick: ignoreSecondClick,
          },
          action.label,
        ),
      ),
    );
    render(dialog, form);
  }

  draw();
  dialog.setAttribute('aria-labelledby', 'dialog-title');
  // A request that was sent cannot be called back.
  dialog.oncancel = (event) => {
    if (isBusy) event.preventDefault();
  };
  // Browsers ignore that for a second press of Escape.
  dialog.onkeydown = (event) => {
    if (isBusy && event.key === 'Escape') event.preventDefault();
  };
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.onclose = () => {
      dialog.remove();
      // The button that opened the dialog may be gone by now.
      if (document.activeElement === document.body) document.querySelector('main')?.focus({ preventScroll: true });
      resolve(outcome);
    };
  });
}

/** @type {(request: Request, idempotencyKey: string, handles?: string[]) => Promise<unknown>} */
async function sendOne(request, idempotencyKey, handles = []) {
  const headers = { ...request.headers, 'Idempotency-Key': idempotencyKey };
  try {
    return await readJson(await send({ ...request, headers }, account.token, AbortSignal.timeout(TIMEOUT_MS)));
  } catch (error) {
    if (error instanceof ApiError && handles.includes(error.code)) return error;
    throw error;
  }
}

/** A double click that opens a dialog must not also confirm it. @type {(event: MouseEvent) => void} */
function ignoreSecondClick(event) {
  if (event.detail > 1) event.preventDefault();
}

/** @type {(action: Action, values: import('./fields.js').Values) => Promise<string | false | undefined>} */
async function findObstacle({ fields = [], obstacle }, values) {
  const errors = shownFields(fields, values).map((it) => it.error?.(values));
  try {
    return errors.find(Boolean) ?? (await obstacle?.());
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    return `The current state could not be read: ${error.message}.`;
  }
}

/** Whether the request may have been applied although it failed. @type {(error: ApiError) => boolean} */
function isUncertain(error) {
  return error.problem.effect === undefined ? error.isTemporary : error.problem.effect !== 'none';
}

/** @type {(error: ApiError, isUnknown: boolean, done: number, total: number) => View} */
function failureNotice(error, isUnknown, done, total) {
  const progress = done > 0 && `${done} of ${total} requests succeeded. `;
  return isUnknown
    ? notice('warn', progress, `The result is unknown: ${error.message}. It is safe to try again in this dialog.`)
    : notice('bad', progress, `The request was rejected: ${error.message}`);
}

/** `crypto.randomUUID` does not exist over plain HTTP. @type {() => string} */
function randomKey() {
  return `console-${crypto.getRandomValues(new Uint32Array(4)).join('-')}`;
}
