// Waits for conditions. The deadline is generous, because a process on a busy machine can stall for seconds.

import assert from 'node:assert/strict';
import { setTimeout } from 'node:timers/promises';

/** The deadline of every wait, in milliseconds. Lower CORACLE_TEST_TIMEOUT to see a failure sooner. */
export const DEADLINE = Number(process.env.CORACLE_TEST_TIMEOUT ?? 60_000);

/** Calls `condition` until its result is truthy, and returns that result. `describe` words the failure. */
export async function until(condition, describe = () => `timed out waiting for ${condition}`) {
  for (const end = performance.now() + DEADLINE; ; await setTimeout(40)) {
    const result = await condition();
    if (result) return result;
    if (performance.now() > end) assert.fail(await describe());
  }
}

/** Waits until the visible text of a page or locator contains every string and matches every regular expression. */
export function sees(target, ...patterns) {
  return waitForText(target, 'expected to see', (text) => patterns.filter((pattern) => !matches(text, pattern)));
}

/** Waits until the visible text matches none of the patterns. Call `sees` first: a blank page matches nothing. */
export function seesNo(target, ...patterns) {
  return waitForText(target, 'expected not to see', (text) => patterns.filter((pattern) => matches(text, pattern)));
}

/** Returns the visible text of a page or locator, with each run of white space replaced by one space. */
export async function textOf(target) {
  const locator = 'goto' in target ? target.locator('body') : target;
  return collapse((await locator.allInnerTexts()).join(' '));
}

async function waitForText(target, expectation, findUnmet) {
  let text;
  await until(
    async () => findUnmet((text = await textOf(target))).length === 0,
    () => `${expectation} ${findUnmet(text).join(' and ').slice(0, 500)} in: ${text.slice(0, 3000)}`,
  );
}

const collapse = (text) => text.replace(/\s+/g, ' ').trim();
const matches = (text, pattern) => (pattern instanceof RegExp ? pattern.test(text) : text.includes(collapse(pattern)));
