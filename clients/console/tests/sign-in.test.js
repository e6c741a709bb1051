// Signing in and out, and what a user with limited permissions sees.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { generateKeyPairSync, sign } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setDefaultCACertificates } from 'node:tls';
import { promisify } from 'node:util';
import { PLAIN_HOST, sees, seesNo, startCluster, startProxy, withAuth } from './support/index.js';
import { click, confirm } from './support/page.js';
import { temporaryDirectory } from './support/process.js';

async function signIn(page, fields) {
  for (const [label, value] of Object.entries(fields)) await page.getByLabel(label, { exact: true }).fill(value);
  await page.getByRole('button', { name: 'Sign in', exact: true }).click();
}

// Browsers send no Sec-Fetch headers to this origin, so only the console's own header prevents a Basic challenge.
withAuth('a password signs in over plain HTTP, without a Basic challenge', async ({ t, api, cluster, open }) => {
  await api.put('/v1/auth/roles/sign-in', { allow: ['read kv/sign-in/*'] });
  await api.put('/v1/auth/users/ann', { roles: ['sign-in'], password: 'correct horse' });
  await api.put('/v1/kv/sign-in/color', 'ultramarine');
  const proxy = await startProxy(t, cluster.url);
  const page = await open('#/keys/sign-in%2Fcolor', { url: proxy.url.replace('127.0.0.1', PLAIN_HOST), token: null });
  await sees(page, 'Sign in to Coracle', 'is not encrypted');

  await signIn(page, { 'User name': 'ann', Password: 'wrong' });
  await sees(page.getByRole('alert'), 'The user name or password is wrong');
  await signIn(page, { Password: 'correct horse' });
  await sees(page, 'user:ann', 'ultramarine', 'Live');
  await page.reload();
  await sees(page, 'ultramarine');

  const token = proxy.requests.findLast((it) => it.headers.authorization).headers.authorization.split(' ')[1];
  const loggedOut = page.waitForResponse('**/v1/auth/logout');
  await page.getByRole('button', { name: 'Sign out' }).click();
  await loggedOut;
  assert.equal((await cluster.api(token).request('GET', '/v1/auth/me')).status, 401);
  await page.reload();
  await sees(page, 'Sign in to Coracle');

  assert.ok(proxy.requests.some((request) => request.status === 401));
  for (const { url, headers, responseHeaders } of proxy.requests) {
    assert.doesNotMatch(responseHeaders?.['www-authenticate'] ?? '', /Basic/i, url);
    assert.ok(!url.includes(token) && !headers.cookie, url);
  }
});

withAuth('a password signs in without a leader, and is not stored', async ({ api, cluster, open }) => {
  await api.put('/v1/auth/users/operator', { roles: ['admin'], password: 'Fähre: 7' });
  await api.put('/v1/kv/leaderless', 'cobalt');
  await api.get('/v1/kv?prefix=leaderless');
  await Promise.all(cluster.nodes.slice(1).map((node) => node.kill()));
  const page = await open('#/keys/leaderless', { token: null });

  await signIn(page, { 'User name': 'operator', Password: 'wrong' });
  await sees(page.getByRole('alert'), 'wrong user name or password');
  await signIn(page, { Password: 'Fähre: 7' });
  await sees(page, 'user:operator', 'cobalt', 'local copy');
  await cluster.start();
  await sees(page, 'Live');
  await page.reload();
  await sees(page, 'Sign in to Coracle');
});

withAuth('a token signs in, and revoking it clears the page', async ({ api, open }) => {
  await api.put('/v1/auth/roles/revoked', { allow: ['read kv/revoked/*'] });
  const { token } = await api.put('/v1/auth/tokens/revoked', { roles: ['revoked'], ttl: '1h' });
  await api.put('/v1/kv/revoked/color', 'vermilion');
  const page = await open('#/keys/revoked%2Fcolor', { token: null });
  await page.getByRole('button', { name: 'Use a token instead' }).click();

  await signIn(page, { Token: `cor_${'0'.repeat(64)}` });
  await sees(page.getByRole('alert'), 'The token is unknown');
  await signIn(page, { Token: ` ${token} ` });
  await sees(page, 'token:revoked', 'vermilion', 'Live');

  await api.delete('/v1/auth/tokens/revoked');
  await sees(page, 'Sign in to Coracle', 'expired or was revoked');
  await seesNo(page, 'vermilion');
});

withAuth("a team sees its own objects, and never receives another team's names", async ({ t, api, cluster, open }) => {
  const tokens = {};
  for (const team of ['team-red', 'team-blue']) {
    await api.put(`/v1/auth/roles/${team}`, { allow: [`read,write */${team}.*`] });
    tokens[team] = (await api.put(`/v1/auth/tokens/${team}`, { roles: [team], ttl: '1h' })).token;
    const member = cluster.api(tokens[team]);
    await member.post(`/v1/locks/${team}.lock/acquire?session=${await member.session(`${team}.process`)}`);
    await api.post(`/v1/queues/${team}.queue/messages`, 'job');
    await api.put(`/v1/services/${team}.service/instances/first?ttl=1h`, { address: '10.0.0.1', port: 80 });
    await api.put(`/v1/kv/${team}.key`, 'value');
    await api.post(`/v1/topics/${team}.topic/messages`, 'event');
  }

  // The team may not read the cluster's state, so it starts on the first screen that it may see.
  const { url, requests } = await startProxy(t, cluster.url);
  const page = await open('', { url, token: tokens['team-red'] });
  await sees(page.getByRole('main'), 'team-red.lock');
  const navigation = page.getByRole('navigation', { name: 'Sections' });
  await seesNo(navigation, 'Overview');

  const screens = { Queues: 'queue', Services: 'service', Keys: 'key', Topics: 'topic', Sessions: 'process' };
  for (const [label, object] of Object.entries({ ...screens, Events: 'topic', Locks: 'lock' })) {
    await navigation.getByRole('link', { name: label }).click();
    await sees(page.getByRole('main'), `team-red.${object}`);
    await seesNo(page, 'You may not see', 'You may not read any');
  }
  await sees(page, 'Live');
  for (const team of ['team-blue', 'team-red']) {
    await api.post(`/v1/locks/${team}.later/acquire?session=${await api.session('admin')}`);
  }
  await sees(page, 'team-red.later');
  const received = requests.map((request) => request.responseBody).join();
  assert.ok(received.includes('team-red') && !received.includes('team-blue'));

  await page.goto(`${url}/#/locks/team-blue.lock`);
  await sees(page, 'You may not see this page');
  await seesNo(page, 'team-blue.process');
});

/** Starts a node of its own, with a user who has no password and a key that this user may write. */
async function clusterWithUser(t, user, options) {
  const cluster = await startCluster({ auth: true, size: 1, ...options });
  t.after(() => cluster.stop());
  const api = cluster.api();
  await api.put('/v1/auth/roles/painter', { allow: ['read,write kv/color'] });
  await api.put(`/v1/auth/users/${user}`, { roles: ['painter'] });
  await api.put('/v1/kv/color', 'ochre');
  return cluster;
}

/** Checks that the page of that key reads, follows changes and writes as the user. */
async function assertWorksAs(page, cluster, user) {
  await sees(page, `user:${user}`, 'ochre', 'Live');
  await cluster.api().put('/v1/kv/color', 'sienna');
  await sees(page, 'sienna');
  await click(page, 'Delete');
  await confirm(page, 'Delete');
  await sees(page, new RegExp(`was deleted .* by user:${user}`));
}

withAuth('a client certificate signs in over TLS', async ({ t, open }) => {
  const directory = temporaryDirectory();
  t.after(() => directory.remove());
  const file = (name) => join(directory.path, name);
  for (const args of [['ca'], ['node', 'n1', '127.0.0.1'], ['client', 'ann']]) {
    await promisify(execFile)(process.env.CORACLE_BIN, ['cert', ...args, '--dir', directory.path]);
  }
  setDefaultCACertificates([readFileSync(file('nodes-ca.pem'))]);
  const flags = [
    ['--tls-cert', file('n1.pem'), '--tls-key', file('n1.key')],
    ['--tls-client-auth', 'optional', '--tls-client-ca', file('clients-ca.pem')],
  ].flat();
  const cluster = await clusterWithUser(t, 'ann', { flags, scheme: 'https' });
  const options = { url: cluster.url, token: null, ignoreHTTPSErrors: true };

  const anonymous = await open('#/keys/color', options);
  await sees(anonymous, 'Sign in to Coracle');
  await seesNo(anonymous, 'is not encrypted');

  const clientCertificates = [{ origin: cluster.url, certPath: file('ann.pem'), keyPath: file('ann.key') }];
  await assertWorksAs(await open('#/keys/color', { ...options, clientCertificates }), cluster, 'ann');
});

withAuth('a JWT signs in, unless it has expired', async ({ t, open }) => {
  const directory = temporaryDirectory();
  t.after(() => directory.remove());
  const { publicKey, privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
  const keys = join(directory.path, 'keys.json');
  writeFileSync(keys, JSON.stringify({ keys: [publicKey.export({ format: 'jwk' })] }));
  const flags = ['--jwt-issuer', 'test-issuer', '--jwt-audience', 'coracle', '--jwt-keys', keys];
  const cluster = await clusterWithUser(t, 'deployer', { flags });
  const jwt = (seconds) => {
    const claims = {
      iss: 'test-issuer',
      aud: 'coracle',
      sub: 'deployer',
      exp: Math.floor(Date.now() / 1000) + seconds,
    };
    const signed = [{ alg: 'RS256' }, claims]
      .map((it) => Buffer.from(JSON.stringify(it)).toString('base64url'))
      .join('.');
    return `${signed}.${sign('sha256', Buffer.from(signed), privateKey).toString('base64url')}`;
  };

  const page = await open('#/keys/color', { url: cluster.url, token: null });
  await click(page, 'Use a token instead');
  await signIn(page, { Token: jwt(-3600) });
  await sees(page.getByRole('alert'), 'The token is unknown, expired or revoked.');
  await signIn(page, { Token: jwt(3600) });
  await assertWorksAs(page, cluster, 'deployer');

  await click(page, 'Sign out');
  await sees(page, 'Sign in to Coracle', 'It lasts until it expires.');
});
