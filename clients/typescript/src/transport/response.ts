/** Classifies a response as a reply or a failure, and decides whether the failure is worth a retry. */

import { isRecord } from '../arguments.js';
import { messageOf } from '../errors.js';
import type { Effect, ProblemDocument } from '../errors.js';
import type { HttpResponse } from '../platform/platform.js';
import { decodeValues } from '../value.js';
import { header } from './call.js';
import type { Call, Failure, Reply } from './call.js';

const decoder = new TextDecoder();

/** Returns the JSON object in `bytes`, or `undefined` if they hold anything else. */
export function parseObject(bytes: Uint8Array): Record<string, unknown> | undefined {
  try {
    const parsed: unknown = JSON.parse(decoder.decode(bytes));
    return isRecord(parsed) ? parsed : undefined;
  } catch {
    return undefined;
  }
}

export function classify(response: HttpResponse, call: Call, endpoint: string, sent: number): Reply | Failure {
  const { status, headers } = response;
  if (status === 204 || status === 304) return { ok: true, status, headers, data: undefined, sent };
  if (status >= 200 && status < 300 && call.raw) {
    const isKey = header(response, 'coracle-version') !== undefined;
    return isKey ? { ok: true, status, headers, data: response.body, sent } : foreignResponse(response, endpoint);
  }
  if (status >= 200 && status < 300) {
    const isStream = header(response, 'content-type')?.includes('ndjson');
    if (call.stream && !isStream) return foreignResponse(response, endpoint);
    const data = call.stream ? response.chunks : parseObject(response.body);
    if (data === undefined) return foreignResponse(response, endpoint);
    try {
      if (!call.stream) decodeValues(data, 'none');
    } catch (error) {
      return { ok: false, type: 'protocol', detail: messageOf(error), effect: 'unknown', action: 'stop' };
    }
    return { ok: true, status, headers, data, sent };
  }

  const fields = parseObject(response.body);
  const failure =
    status >= 400 && typeof fields?.['code'] === 'string'
      ? problemFailure({ ...fields, status })
      : foreignResponse(response, endpoint);
  return { ...failure, retryAfter: retryAfter(header(response, 'retry-after')) };
}

/** Interprets a problem document. Its `retry` field decides, and the status only if that field is missing. */
export function problemFailure(fields: Record<string, unknown>): Failure {
  const field = (name: string): string | undefined => (typeof fields[name] === 'string' ? fields[name] : undefined);
  const status = typeof fields['status'] === 'number' ? fields['status'] : 500;
  const implied = impliedByStatus(status);
  const problem: ProblemDocument = {
    ...fields,
    status,
    code: field('code') ?? 'unknown',
    retry: field('retry') ?? implied.retry,
    detail: field('detail') ?? field('title') ?? `status ${status}`,
  };
  const effect = (field('effect') ?? implied.effect) === 'none' ? 'none' : 'unknown';
  // A node that has just been partitioned does not know it yet, and times out waiting for its leader.
  const action = problem.code === 'commit_timeout' ? 'fail_over' : actionFor(problem.retry);
  return { ok: false, type: 'problem', detail: `${problem.code}: ${problem.detail}`, effect, action, problem };
}

/** Describes a response that no node sends. Its body is not quoted, because proxies can echo credentials. */
function foreignResponse(response: HttpResponse, endpoint: string): Failure {
  const { status } = response;
  const { retry, effect } = impliedByStatus(status);
  const detail =
    status >= 300 && status < 400
      ? `${endpoint} responded with a redirect (status ${status}), which is never followed: use the URL of a node`
      : `${endpoint} sent a response that is not from Coracle (status ${status}, content type ` +
        `${header(response, 'content-type') ?? 'none'}): check the URL and any proxy`;
  const type = retry === 'never' ? 'protocol' : 'unreachable';
  return { ok: false, type, detail, effect, action: actionFor(retry) };
}

function actionFor(retry: string): Failure['action'] {
  if (retry === 'same_request') return 'repeat';
  return retry === 'other_node' ? 'fail_over' : 'stop';
}

function impliedByStatus(status: number): { retry: string; effect: Effect } {
  if (status === 429) return { retry: 'same_request', effect: 'none' };
  if (status >= 502 && status <= 504) return { retry: 'other_node', effect: 'unknown' };
  return { retry: 'never', effect: status >= 400 && status < 500 ? 'none' : 'unknown' };
}

function retryAfter(value: string | undefined): number {
  if (value === undefined) return 0;
  const delay = /^\d+$/.test(value) ? Number(value) * 1000 : Date.parse(value) - Date.now();
  return delay > 0 ? delay : 0;
}

/** These have the status of a verdict, but come from a node that does not know what became of earlier attempts. */
const UNDECIDED = ['route_not_found', 'epoch_changed', 'idempotency_key_expired', 'reply_forgotten'];

/** Returns whether the failure comes from the replicated log, which has seen all earlier attempts of the call. */
export function settlesEarlierAttempts({ problem }: Failure): boolean {
  if (!problem || UNDECIDED.includes(problem.code)) return false;
  return problem.code === 'quota_exceeded' || [404, 409, 410, 412].includes(problem.status);
}
