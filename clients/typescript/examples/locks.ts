// Deploys under a lock, with writes that fail once the lock is lost.

import assert from 'node:assert/strict';
import { Coracle } from 'coracle-client';

await using coracle = new Coracle();

// docs:begin
// The lock is renewed in the background. If it is lost, the signal aborts and run() rejects.
await coracle.lock('deploy').run(
  async ({ fence, signal }) => {
    await coracle.kv.put('deployed', '1.4.2', { fence, signal });
  },
  { wait: '1m', owner: 'ci-7' },
);
// docs:end

assert.equal((await coracle.kv.get('deployed'))?.value.text(), '1.4.2');
await using next = await coracle.lock('deploy').acquire();
assert.ok(next.token > 0);
