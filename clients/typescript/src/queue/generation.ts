/** Checks that a batch or broadcast has all the items of its generation. */

import { ProtocolError, UPGRADE_ADVICE } from '../errors.js';
import type { QueueMessage } from '../generated/types.js';

/** Returns the error to report if fewer than `size` items were received. */
export function missingItems(
  received: number,
  { generation, size = 0 }: Pick<QueueMessage, 'generation' | 'size'>,
): ProtocolError | undefined {
  if (received >= size) return undefined;
  return new ProtocolError(
    `the response lacks items of the generation; ${UPGRADE_ADVICE} ` +
      `generation=${generation} size=${size} received=${received}`,
  );
}
