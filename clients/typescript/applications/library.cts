// A CommonJS library that receives its client from an ES module.

import type { Coracle, Held } from 'coracle-client';

export function lockDeploy(coracle: Coracle): Promise<Held> {
  return coracle.lock('deploy').acquire();
}
