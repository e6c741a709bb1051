// Operates a page as a user does.

/** Clicks the button with exactly this label, within a page or locator. */
export function click(target, label) {
  return target.getByRole('button', { name: label, exact: true }).click();
}

/** Clicks a button of the open dialog, and waits until the dialog has closed. */
export async function confirm(page, label) {
  await click(page.getByRole('dialog'), label);
  await page.getByRole('dialog').waitFor({ state: 'detached' });
}

/** Moves to an address such as '#/keys' without loading the console again. */
export function go(page, address) {
  return page.goto(new URL(address, page.url()).href);
}

/** Locates the sentence that answers the screen's question. */
export function answer(page) {
  return page.locator('.answer');
}

/** Returns the removed and added lines of the diffs within a page or locator. */
export async function changedLines(target) {
  await target.locator('.diff').first().waitFor();
  const lines = await target.locator('.diff :is(.removed, .added)').all();
  return Promise.all(lines.map(async (line) => (await line.locator('.sign, .text').allTextContents()).join('')));
}
