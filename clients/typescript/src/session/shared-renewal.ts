/** The request that renews several sessions and registrations, each with its own result. */

import { isRecord } from '../arguments.js';
import type { Call, Failure, Reply } from '../transport/call.js';
import { problemFailure } from '../transport/response.js';

/** The most items that the server accepts in one request. */
export const MAX_RENEWALS = 500;

/** A session or instance. `list` is the field of the request and the response that has it. */
export interface Item {
  readonly list: 'sessions' | 'instances';
  readonly fields: Readonly<Record<string, string | number | undefined>>;
}

const INCOMPLETE: Failure = {
  ok: false,
  type: 'protocol',
  detail: 'the response to a renewal lacks a result',
  effect: 'unknown',
  action: 'stop',
};

export function sharedCall(items: readonly Item[]): Call {
  const lists: Record<Item['list'], Item['fields'][]> = { sessions: [], instances: [] };
  for (const { list, fields } of items) lists[list].push(fields);
  const headers = { 'content-type': 'application/json' };
  return { method: 'POST', target: '/v1/renewals', headers, body: JSON.stringify(lists) };
}

/** Returns the outcome that the single renewal of each item would have had. */
export function outcomesOf(items: readonly Item[], reply: Reply): (Reply | Failure)[] {
  const lists = (reply.data ?? {}) as Partial<Record<Item['list'], unknown[]>>;
  const taken = { sessions: 0, instances: 0 };
  return items.map(({ list }) => {
    const result = lists[list]?.[taken[list]++];
    if (!isRecord(result) || !isRecord(result['body'])) return INCOMPLETE;
    const { status, body } = result;
    return status === 200 ? { ...reply, data: body } : problemFailure({ ...body, status });
  });
}
