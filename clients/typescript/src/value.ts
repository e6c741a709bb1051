/** Stored values: exact bytes with a content type. */

import { invalid, isBytes, text } from './arguments.js';
import { InvalidError, ProtocolError, messageOf } from './errors.js';
import type { Effect } from './errors.js';
import { BESIDE_CONFIG } from './generated/codes.js';

/** A string is stored as UTF-8 text, and bytes as they are. For JSON, use {@link Value.json}. */
export type ValueInput = string | Uint8Array | Value;

const TEXT = 'text/plain; charset=utf-8';
const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** The value of a key, message, election leader or group member. */
export class Value {
  readonly bytes: Uint8Array;
  readonly contentType: string;

  constructor(content: string | Uint8Array, contentType?: string) {
    if (typeof content === 'string') this.bytes = encoder.encode(text(content, 'a text value'));
    else if (isBytes(content)) this.bytes = content;
    else throw invalid('a value', 'a string, a Uint8Array or a Value, such as Value.json(object)', content);
    this.contentType = contentType ?? (typeof content === 'string' ? TEXT : 'application/octet-stream');
    if (contentType !== undefined && !/^[ -~]+$/.test(text(contentType, 'the content type'))) {
      throw invalid('the content type', 'printable ASCII', contentType);
    }
  }

  /** Serializes `data` with `JSON.stringify`. `NaN` and infinities are rejected instead of becoming `null`. */
  static json(data: unknown): Value {
    return new Value(stringify(data), 'application/json');
  }

  /** Returns the value as text. Throws an {@link InvalidError} if it is not valid UTF-8. */
  text(): string {
    try {
      return decoder.decode(this.bytes);
    } catch {
      throw new InvalidError(`the value of type ${this.contentType} is not UTF-8 text: read its bytes`);
    }
  }

  /** Parses the value with `JSON.parse`, which rounds integers above 2^53. For those, parse {@link text}. */
  json(): unknown {
    const source = this.text();
    try {
      return JSON.parse(source.replace(/^\uFEFF/, ''));
    } catch {
      throw new InvalidError(`the value of type ${this.contentType} is not JSON: read it as text or bytes`);
    }
  }

  /** Makes `JSON.stringify` show the value as `text`, or as `base64` if it is not UTF-8. @internal */
  toJSON(): { contentType: string; text?: string; base64?: string } {
    const { contentType } = this;
    try {
      return { contentType, text: this.text() };
    } catch {
      return { contentType, base64: this.bytes.toBase64() };
    }
  }

  /** Returns the value as text for display. Invalid UTF-8 appears as U+FFFD. */
  toString(): string {
    return new TextDecoder().decode(this.bytes);
  }
}

function finiteOnly(_key: string, value: unknown): unknown {
  if (typeof value === 'number' && !Number.isFinite(value)) throw new RangeError(`it contains ${value}`);
  return value;
}

export function stringify(data: unknown): string {
  let json;
  try {
    json = JSON.stringify(data, finiteOnly) as string | undefined;
  } catch (cause) {
    throw new InvalidError(`the data cannot be serialized as JSON: ${messageOf(cause)}`, 'none', { cause });
  }
  if (json === undefined) throw invalid('the data', 'serializable as JSON', data);
  return json;
}

export function toValue(input: ValueInput): Value {
  return input instanceof Value ? input : new Value(input);
}

/** Returns the fields that carry a value in a JSON request body. */
export function valueFields(input: ValueInput): { value_base64: string; content_type: string } {
  const value = toValue(input);
  return { value_base64: value.bytes.toBase64(), content_type: value.contentType };
}

/** The fields whose keys are chosen by users, and must not be taken for fields of the API. */
export const USER_MAPS: ReadonlySet<string> = new Set(['headers', 'meta', 'ports', 'labels']);

/** Copies the settings that a response has beside its `config` into it. */
function completeConfig(fields: Record<string, unknown>): void {
  const { config } = fields;
  if (typeof config !== 'object' || config === null) return;
  for (const name of BESIDE_CONFIG) {
    if (name in fields) (config as Record<string, unknown>)[name] ??= fields[name];
  }
}

/**
 * Replaces each stored value in a parsed response with a {@link Value}, gives each binary key a `key`, and completes
 * each `config`.
 */
export function decodeValues(node: unknown, effect: Effect): void {
  if (typeof node !== 'object' || node === null) return;
  if (Array.isArray(node)) {
    for (const item of node) decodeValues(item, effect);
    return;
  }

  const fields = node as Record<string, unknown>;
  for (const name in fields) {
    if (name !== 'value' && !USER_MAPS.has(name)) decodeValues(fields[name], effect);
  }

  completeConfig(fields);
  const { key_base64: key, content_type: type } = fields;
  if (typeof key === 'string') fields['key'] = escapeKey(Uint8Array.fromBase64(key));

  // The value of a service's event is an object that the server made, not a stored value.
  if (typeof type !== 'string' || fields['family'] === 'services') return;
  const exact = fields['value_base64'];
  if (typeof exact === 'string') {
    fields['value'] = stored(Uint8Array.fromBase64(exact), type);
    delete fields['value_base64'];
  } else if (fields['value'] !== undefined) {
    throw new ProtocolError(
      'the server returned a value without its exact bytes: upgrade the server, and check that any proxy passes on ' +
        'the Coracle-Values header',
      effect,
    );
  }
}

/** Skips the check of the content type, which another client may have stored with any characters. */
export function stored(bytes: Uint8Array, contentType: string): Value {
  return Object.assign(new Value(bytes), { contentType });
}

/** Maps bytes above 127 to lone surrogates. The result is unique, and no valid string is equal to it. */
export function escapeKey(bytes: Uint8Array): string {
  return String.fromCharCode(...Array.from(bytes, (byte) => (byte < 0x80 ? byte : 0xdc00 + byte)));
}
