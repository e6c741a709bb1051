// Rejects logins above a limit, and paces outgoing mail.

import assert from 'node:assert/strict';
import { Coracle } from 'coracle-client';

await using coracle = new Coracle();

// docs:begin
const logins = coracle.rate('logins-ann', '5/1h');
const taken = await logins.take();
if (!taken.allowed) console.log(`try again in ${taken.retry_after}`);

const mail = coracle.rate('mail', '20/1s', { burst: 1 });
for (const to of ['ann', 'bob', 'cy']) {
  // Waits for its turn among all clients.
  const { allowed } = await mail.take({ wait: '5s' });
  if (allowed) console.log(`sending to ${to}`);
}
// docs:end

assert.equal(taken.remaining, 4);
assert.equal((await logins.take({ tokens: 5 })).allowed, false);
