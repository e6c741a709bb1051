// Seeds claims, and runs the commands that the console shows.

import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { path } from './api.js';

/** Opens one session per name, and returns their IDs by name. Claims without an `owner` are shown with these names. */
export async function sessionsNamed(api, ...names) {
  return Object.fromEntries(await Promise.all(names.map(async (name) => [name, await api.session(name)])));
}

/** Acquires an object, such as `locks/deploy`, or else stays in its wait queue. */
export function claim(api, object, session, params = {}, body = undefined) {
  const [, family, name] = /^(\w+)\/(.*)$/s.exec(object);
  const query = new URLSearchParams({ session, wait: '1ms', keep: true, ...params });
  return api.post(path`/v1/${family}/${name}/${family === 'elections' ? 'campaign' : 'acquire'}?` + query, body);
}

/** Creates an access token with these rules. */
export async function tokenWith(api, name, ...allow) {
  await api.put(`/v1/auth/roles/${name}`, { allow });
  return (await api.put(`/v1/auth/tokens/${name}`, { roles: [name], ttl: '1h' })).token;
}

/** Runs the command that an empty screen shows, and returns its parsed output. */
export async function runShownCommand(page, cluster) {
  const command = await page.locator('.empty pre').textContent();
  const env = { PATH: process.env.PATH, CORACLE_TOKEN: cluster.token };
  return JSON.parse((await promisify(execFile)('sh', ['-c', command], { env })).stdout);
}
