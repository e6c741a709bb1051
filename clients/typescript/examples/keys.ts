// Follows configuration through a local copy that stays current.

import assert from 'node:assert/strict';
import { Coracle } from 'coracle-client';

await using coracle = new Coracle();

// docs:begin
const { revision } = await coracle.kv.put('config/web/color', 'blue');

// The mirror loads the prefix, applies each change, and keeps its copy during an outage.
await using config = await coracle.kv.mirror('config/web/');
console.log(config.get('config/web/color')?.text());

// This write fails with revision_mismatch if another client has changed the key meanwhile.
await coracle.kv.put('config/web/color', 'red', { ifMatch: revision });
for await (const current of config.changes()) {
  if (current.get('config/web/color')?.text() === 'red') break;
}

// This key is deleted in a week, also if the cluster restarts meanwhile.
await coracle.kv.put('results/7', 'done', { expiresIn: '7d' });
// docs:end

assert.ok((await coracle.kv.get('results/7'))?.expires_at);
assert.equal(config.get('config/web/color')?.text(), 'red');
await assert.rejects(coracle.kv.put('config/web/color', 'green', { ifMatch: revision }), {
  code: 'revision_mismatch',
});
