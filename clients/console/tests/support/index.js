// Declares browser tests. All tests in a process share one browser and one three-node cluster per authentication mode.
//
//   inBothModes('shows who holds a lock', async ({ api, open }) => {
//     await api.post('/v1/locks/deploy/acquire?session=' + (await api.session('ci-7')));
//     await sees(await open('#/locks/deploy'), 'held by ci-7');
//   });
//
// Tests run one at a time, but what they store stays in the cluster, so each test uses names of its own.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { launchBrowser, newProfile } from './browser.js';
import { startCluster } from './cluster.js';

export { path } from './api.js';
export { PLAIN_HOST, startCluster } from './cluster.js';
export { startProxy } from './proxy.js';
export { sees, seesNo, textOf, until } from './wait.js';

const clusters = new Map();
let browser;

after(async () => {
  const stops = [...clusters.values()].map(async (cluster) => (await cluster).stop());
  await Promise.allSettled([...stops, browser?.then((launched) => launched.close())]);
});

export const withoutAuth = (name, body) => declare(`${name} (without authentication)`, false, body);
export const withAuth = (name, body) => declare(`${name} (with authentication)`, true, body);

export function inBothModes(name, body) {
  withoutAuth(name, body);
  withAuth(name, body);
}

/**
 * The body of a test receives:
 * - `api`, an admin client. Sessions from `api.session` end with the test.
 * - `open(address, options)`, which opens an address such as '#/locks' in a new profile and returns the page. The page
 *   is signed in as the admin unless `token` is another token or null. `url` is the console's base URL, by default that
 *   of the first node. For other options see `newProfile`.
 * - `cluster`. Nodes that the test kills are restarted afterwards.
 * - `problems(page)`, the list of errors that fails the test unless it is empty at the end.
 * - `auth`, whether authentication is enabled, and `t`, the test context.
 */
function declare(name, auth, body) {
  test(name, { timeout: 300_000 }, async (t) => {
    if (!clusters.has(auth)) clusters.set(auth, startCluster({ auth }));
    const [cluster] = await Promise.all([clusters.get(auth), (browser ??= launchBrowser())]);
    const api = cluster.api();
    const profiles = [];
    const problems = (page) => profiles.find((profile) => profile.context === page.context()).problems;

    async function open(address = '', { url = cluster.url, token = cluster.token, ...options } = {}) {
      const profile = await newProfile(await browser, { token, ...options });
      profiles.push(profile);
      const page = await profile.context.newPage();
      await page.goto(`${url}/${address}`);
      return page;
    }

    try {
      await body({ t, auth, api, cluster, open, problems });
      assert.ok(
        profiles.every((profile) => profile.problems.length === 0),
        'the browser reported problems',
      );
    } finally {
      for (const problem of profiles.flatMap((profile) => profile.problems)) t.diagnostic(problem);
      await Promise.all(profiles.map((profile) => profile.context.close()));
      await cluster.start();
      await api.endSessions();
    }
  });
}
