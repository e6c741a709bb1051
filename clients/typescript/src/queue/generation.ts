/** Completes a batch or broadcast, of which a server before 0.1.6 sends only the first items. */

import type { CallOptions, Core } from '../core.js';
import { ProtocolError } from '../errors.js';
import type { QueueMessage } from '../generated/types.js';
import { withQuery } from '../transport/url.js';

/** Lists the items of a generation. Rejects with a `ProtocolError` if there are fewer than `size`. */
export async function readItems(
  core: Core,
  path: string,
  { generation, size = 0 }: Pick<QueueMessage, 'generation' | 'size'>,
  options: CallOptions,
): Promise<QueueMessage[]> {
  const items = [];
  const target = withQuery(`${path}/messages`, { generation, limit: 1000 });
  for await (const item of core.pages<QueueMessage>(target, options)) if (!item.role) items.push(item);

  if (items.length >= size) return items;
  throw new ProtocolError(
    'items of the generation have expired or were deleted since its release ' +
      `generation=${generation} size=${size} left=${items.length}`,
  );
}
