// Checks the types that openapi-typescript has generated. They exist only at compile time, so `run` passes each
// response to one of these functions as a literal, and the compiler checks that it fits.
import type { components } from './api';

type Schemas = components['schemas'];

export declare function problem<const T extends Schemas['Problem']>(response: T): void;
export declare function acquired<const T extends Schemas['Acquired']>(response: T): void;
export declare function frames<const T extends Schemas['EntryFrame'][]>(response: T): void;

// @ts-expect-error A response without its required fields does not fit.
acquired({ mode: 'shared' });

// A setting that has a default can be omitted.
export const settings: Schemas['QueueConfigRequest'] = { visibility: '1m' };
export const batch: Schemas['QueueSendMany'] = { items: [{ value: 'hello', priority: 3 }] };

export function firstBlocker(error: Schemas['Problem']): string | undefined {
  return error.blockers?.[0]?.session;
}

// `type` narrows a known frame.
export function operations(frame: Schemas['KnownEntryFrame']): string[] {
  return frame.type === 'change' ? frame.events.map((event) => event.op) : [];
}
