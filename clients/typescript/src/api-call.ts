/** Sends the generated calls of `client.api` through the client's retrying transport. */

import { checkOptions, integer, invalid, isRecord } from './arguments.js';
import { jsonBody, valueBody } from './body.js';
import { CALL, WRITE } from './core.js';
import type { Core, WriteOptions } from './core.js';
import { formatDuration, milliseconds } from './duration.js';
import { DURATION_FIELDS } from './generated/codes.js';
import type { Call } from './transport/call.js';
import { segment, withQuery } from './transport/url.js';
import type { Query } from './transport/url.js';
import type { ValueInput } from './value.js';

/** How an operation is sent, where that differs from the default for its method. */
export interface Operation {
  readonly kind?: Call['kind'];
  readonly body?: 'json' | 'value' | 'integer';
}

function encodeBody(type: Operation['body'], body: unknown): Pick<Call, 'headers' | 'body'> {
  if (type === 'value') return valueBody(body as ValueInput);
  if (type === 'json') return body === undefined ? {} : jsonBody(body as object);
  return { headers: { 'content-type': 'application/json' }, body: String(integer(body, 'body', -Infinity)) };
}

export abstract class ApiBase {
  readonly #core: Core;

  /** @internal */
  constructor(core: Core) {
    this.#core = core;
  }

  /** `route` is a method and a path with placeholders. Other fields of `params` go into the query. @internal */
  protected async call<T>(
    route: string,
    params: object,
    options: WriteOptions = {},
    operation: Operation = {},
  ): Promise<T> {
    const [method, template] = route.split(' ') as [Call['method'], string];
    checkOptions(options, method === 'GET' || operation.kind ? CALL : WRITE);
    if (!isRecord(params)) throw invalid('the parameters', 'a plain object', params);
    const query: Record<string, unknown> = {};
    for (const [name, value] of Object.entries(params)) {
      const isElsewhere = name === 'wait' || (name === 'body' && operation.body) || template.includes(`{${name}}`);
      if (value === undefined || isElsewhere) continue;
      if (isRecord(value)) for (const key in value) query[`${name}.${key}`] = value[key];
      else query[name] = DURATION_FIELDS.has(name) ? formatDuration(value, name) : value;
    }
    const path = template.replace(/\{(\w+)\}/g, (_, name: string) => {
      const value = params[name];
      return segment(typeof value === 'number' ? String(integer(value, name)) : (value as string), name);
    });
    const wait =
      params['wait'] === undefined ? undefined : milliseconds(formatDuration(params['wait'], 'wait'), 'wait');
    const body = operation.body && encodeBody(operation.body, params['body']);
    const call: Call = { method, target: withQuery(path, query as Query), wait, kind: operation.kind, ...body };
    return (await this.#core.send<T>(call, options)).data;
  }
}
