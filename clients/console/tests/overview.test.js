// The Overview screen answers: can I lose a node right now, and what needs attention?

import { inBothModes, path, sees, seesNo, withAuth } from './support/index.js';

inBothModes('says whether a node can be lost, before and after one stops', async ({ cluster, open }) => {
  const page = await open();
  await sees(page, 'You can lose 1 node.', 'All 3 voters are healthy', 'Storage quota', /[KMGT]iB free/);
  const members = page.getByRole('table', { name: 'Members' });
  await sees(members, 'leader', 'n1 this node');

  const leader = await cluster.leader();
  const follower = cluster.nodes.findLast((node) => node !== leader);
  await follower.kill();
  await sees(page, 'You cannot lose a node.', '2 of 3 voters are healthy');
  await sees(members.getByRole('row', { name: follower.name }), 'down');
  await sees(page.getByRole('region', { name: 'Needs attention' }), follower.name);

  await follower.start();
  await sees(page, 'You can lose 1 node.');
  await sees(page.getByRole('figure').first(), 'Requests/s', 'peak');
});

withAuth('names a token that expires soon, but not a lock that has just got a waiter', async ({ api, open }) => {
  await api.put('/v1/auth/roles/overview-role', { allow: ['read kv/overview/*'] });
  await api.put('/v1/auth/tokens/overview-token', { roles: ['overview-role'], ttl: '20m' });
  for (const owner of ['ci-1', 'ci-2']) {
    const session = await api.session(owner);
    await api.request('POST', path`/v1/locks/a-contended/acquire?session=${session}&wait=1ms&keep=true`);
  }
  const page = await open('#/overview');
  await sees(page, /overview-token expires in (19|20) min/, /Locks ?[1-9]/);
  await seesNo(page, 'a-contended');
  await api.delete('/v1/auth/tokens/overview-token');
});
