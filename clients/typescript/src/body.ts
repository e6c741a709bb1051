/** Builds the bodies of requests. */

import { invalid, isRecord } from './arguments.js';
import { formatDuration } from './duration.js';
import { DURATION_FIELDS } from './generated/codes.js';
import type { Call } from './transport/call.js';
import { USER_MAPS, stringify, toValue, valueFields } from './value.js';
import type { Value, ValueInput } from './value.js';

type Body = Pick<Call, 'headers' | 'body'>;
type MessageHeaders = Readonly<Record<string, string>>;

const JSON_TYPE = { 'content-type': 'application/json' };
const MAX_HEADERS = 32;
const HEADER_NAME = /^[a-z0-9-]+$/;
const HEADER_TEXT = /^[!-~]([ -~]{0,1000}[!-~])?$/;
/** The server trims, replaces or rejects other content types, except in a batch. */
const VERBATIM_TYPE = /^(?!.*form)(?=.{3,255}$)[\w.+-]+\/[\w.+-]+(;.*\S)?$/i;

/** Converts durations and stored values. The server would read a bare number of milliseconds as seconds. */
function toWire(node: unknown, parent = ''): unknown {
  if (Array.isArray(node)) return node.map((item) => toWire(item, parent));
  if (!isRecord(node)) return node;
  const wire: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(node)) {
    if (value === undefined) continue;
    const isDuration = DURATION_FIELDS.has(name) || DURATION_FIELDS.has(`${parent}.${name}`);
    if (name === 'value' && !('counter' in node)) Object.assign(wire, valueFields(value as ValueInput));
    else if (isDuration && value !== null) wire[name] = formatDuration(value, name);
    else if (!USER_MAPS.has(name)) wire[name] = toWire(value, name);
    // A `Map` would be serialized as an empty object.
    else if (value === null || isRecord(value)) wire[name] = value;
    else throw invalid(name, 'a plain object', value);
  }
  return wire;
}

/** Serializes an object that has the field names of the HTTP API. */
export function jsonBody(fields: object): Body {
  if (!isRecord(fields)) throw invalid('the settings', 'a plain object', fields);
  return { headers: JSON_TYPE, body: stringify(toWire(fields)) };
}

/** Sends a stored value as the body. The bytes are copied, so that every retry sends the same ones. */
export function valueBody(input: ValueInput): Body {
  const value = toValue(input);
  const body = typeof input === 'string' ? input : new Uint8Array(value.bytes);
  return { headers: { 'content-type': value.contentType }, body };
}

/** Returns whether {@link messageBody} stores a message exactly as a batch does. */
export function fitsSingleRequest({ contentType }: Value, headers: MessageHeaders = {}): boolean {
  const entries = Object.entries(headers);
  const isPlain = entries.every(([name, text]) => HEADER_NAME.test(name) && HEADER_TEXT.test(text));
  return isPlain && entries.length <= MAX_HEADERS && VERBATIM_TYPE.test(contentType);
}

/** Sends one message as the body, with a copy of its bytes. */
export function messageBody({ bytes, contentType }: Value, headers: MessageHeaders = {}): Body {
  const fields: Record<string, string> = { 'content-type': contentType };
  for (const [name, text] of Object.entries(headers)) fields[`coracle-meta-${name}`] = text;
  return { headers: fields, body: new Uint8Array(bytes) };
}
