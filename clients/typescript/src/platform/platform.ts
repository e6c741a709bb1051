/** What the client needs from its runtime. The `#platform` import selects `node.ts` or `web.ts`. */

import type { Settings, TlsOptions } from '../config.js';
import type { KeepAlive } from '../session/keep-alive.js';

export interface HttpRequest {
  readonly method: string;
  /** The path and query, percent-encoded. */
  readonly target: string;
  readonly headers: Record<string, string>;
  readonly body: Uint8Array | string | undefined;
  /** Whether a 200 response resolves with its headers, and delivers its body through `chunks`. */
  readonly stream: boolean;
  /** Whether the process may exit while the request is in progress. */
  readonly background: boolean;
}

export interface HttpResponse {
  readonly status: number;
  readonly headers: Readonly<Record<string, string | string[] | undefined>>;
  readonly body: Uint8Array;
  readonly chunks?: { next(): Promise<IteratorResult<Uint8Array, unknown>> };
}

/** One request in progress. */
export interface Exchange {
  readonly response: Promise<HttpResponse>;
  /** Returns false only if the server cannot have received the request. */
  maybeSent(): boolean;
  /** Closes the connection, unless the response is complete. */
  cancel(): void;
}

/** The connections to one endpoint. Their number is unbounded, so a renewal never waits for another call. */
export interface Pool {
  send(request: HttpRequest): Exchange;
  /** Closes the idle connections now, and the others when their requests end. */
  retire(): void;
}

export interface Platform {
  readonly env: Readonly<Record<string, string | undefined>>;
  defaultUrl(): string;
  /** Returns milliseconds on a clock that counts suspended time and cannot be set, if there is one. */
  bootTime(): number | undefined;
  unref(timer: ReturnType<typeof setTimeout>): void;
  readFile(path: string, what: string): string;
  toBase64(bytes: Uint8Array): string;
  fromBase64(text: string): Uint8Array;
  createPool(endpoint: string, tls: TlsOptions): Pool;
  /** Returns advice if `error` is a TLS failure that will recur until the settings change. */
  tlsAdvice(error: unknown): string | undefined;
  startKeepAliveThread(settings: Settings): Promise<KeepAlive>;
}
