// Starts `coracle dev --demo`, and saves a screenshot of the console to the file that the argument names.

import { mkdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { Api } from '../tests/support/api.js';
import { launchBrowser, newProfile } from '../tests/support/browser.js';
import { consoleFlags, freePort, startServerProcess, temporaryDirectory } from '../tests/support/process.js';
import { sees, until } from '../tests/support/wait.js';

const output = process.argv[2];
const directory = temporaryDirectory();
const log = join(directory.path, 'demo.log');
const port = await freePort([0, 1, 100, 101, 200, 201]);
const url = `http://127.0.0.1:${port}`;
const demo = startServerProcess(['dev', '--demo', '--base-port', String(port), ...consoleFlags()], log);
let browser;
try {
  const printed = () => readFileSync(log, 'utf8');
  await until(() => printed().includes('The demo is running') || !demo.isRunning(), printed);
  if (!demo.isRunning()) throw new Error(`the demo did not start:\n${printed()}`);
  // This lock is the last one that the demo takes.
  const api = new Api([url]);
  await until(async () => (await api.get('/v1/locks?prefix=infra/')).items.length > 0);

  browser = await launchBrowser();
  const { context, problems } = await newProfile(browser, { width: 1200, height: 548, colorScheme: 'light' });
  const page = await context.newPage();
  await page.goto(`${url}/#/locks/deploy`);
  await sees(page, 'ci-7', 'ci-15', 'nightly-backup');
  if (problems.length > 0) throw new Error(problems.join('\n'));
  mkdirSync(dirname(output), { recursive: true });
  await page.screenshot({ path: output, animations: 'disabled' });
} finally {
  await browser?.close();
  await demo.stop('SIGTERM');
  await directory.remove();
}
