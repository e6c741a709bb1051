// Headless Chromium, and browser profiles that record everything the console must never do.

import { existsSync } from 'node:fs';
import path from 'node:path';
import { chromium } from 'playwright-core';
import { PLAIN_HOST } from './cluster.js';
import { DEADLINE } from './wait.js';

const FLAGS = [
  '--disable-gpu',
  '--disable-quic',
  '--no-first-run',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
  '--no-proxy-server',
  // No other name resolves, which also shows that the console needs no internet access.
  `--host-resolver-rules=MAP ${PLAIN_HOST} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost`,
];

export function launchBrowser() {
  return chromium.launch({ executablePath: findChromium(), args: FLAGS, timeout: DEADLINE });
}

function findChromium() {
  if (process.env.CORACLE_CHROMIUM) return process.env.CORACLE_CHROMIUM;
  const folders = (process.env.PATH ?? '').split(path.delimiter);
  const found = ['chromium', 'chromium-browser', 'google-chrome']
    .flatMap((name) => folders.map((folder) => path.resolve(folder, name)))
    .find(existsSync);
  if (!found) throw new Error('Chromium is not on PATH; install it, or set CORACLE_CHROMIUM to its executable');
  return found;
}

/**
 * Creates an empty browser profile whose tabs start out signed in with `token`, if there is one. Other options go to
 * Playwright's `newContext`. `problems` collects uncaught errors, policy violations, dialogs and Basic challenges.
 */
export async function newProfile(browser, { token, width = 1280, height = 800, ...options } = {}) {
  const viewport = { width, height };
  const context = await browser.newContext({ viewport, locale: 'en-US', timezoneId: 'UTC', ...options });
  context.setDefaultTimeout(DEADLINE);
  const problems = [];
  context.on('weberror', (event) => problems.push(`uncaught error: ${event.error().stack || event.error()}`));
  context.on('console', (message) => {
    // Chromium logs policy violations as errors. It also logs every failed request, which the console has to handle.
    if (message.type() !== 'error' || message.text().startsWith('Failed to load resource')) return;
    problems.push(`logged error: ${message.text()}`);
  });
  context.on('dialog', (dialog) => {
    // A test that expects a dialog handles it with `page.once('dialog', ...)`.
    if (dialog.page()?.listenerCount('dialog')) return;
    problems.push(`${dialog.type()} dialog: ${dialog.message()}`);
    dialog.dismiss().catch(() => {});
  });
  context.on('response', (response) => {
    if (/\bBasic\b/i.test(response.headers()['www-authenticate'] ?? '')) {
      problems.push(`Basic challenge, which opens the browser's password dialog: ${response.url()}`);
    }
  });
  context.on('page', (page) => page.on('crash', () => problems.push(`the tab crashed: ${page.url()}`)));
  await context.addInitScript(preparePage, token);
  return { context, problems };
}

/** Runs in each page before the console does. */
function preparePage(token) {
  if (!location.protocol.startsWith('http')) return;
  addEventListener('securitypolicyviolation', (event) => {
    console.error(`policy violation: ${event.violatedDirective} blocked ${event.blockedURI} ${event.sample}`);
  });
  // The marker keeps a tab that has signed out from being signed in again by a reload.
  if (token && !sessionStorage.getItem('test.prepared')) {
    sessionStorage.setItem('test.prepared', 'true');
    sessionStorage.setItem(`coracle-token:${location.pathname}`, token);
  }
}
