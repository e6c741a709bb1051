/** What the client needs from its runtime. The `#platform` import selects `node.ts` or `web.ts`. */

import type { Settings, TlsOptions } from '../config.js';
import type { KeepAlive } from '../session/keep-alive.js';
import type { CredentialFiles } from '../transport/credential-files.js';
import type { Transport } from '../transport/transport.js';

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
  /** Returns how many bytes of the body have arrived, unless it is a stream. */
  receivedBytes(): number;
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

/** Where connections begin among the addresses of a host name. */
export interface AddressChoice {
  readonly position: number;
  /** The address that last connected, which is tried before the one at `position`. */
  connected?: string | undefined;
  /** Whether a connection has skipped an address that seemed slow. A blocked event loop is enough for that. */
  hasTimedOut?: boolean;
}

/** Opens the connections of one client, with its TLS settings. */
export interface Connector {
  /** Increases when the TLS files have changed. A pool keeps the contents that it was created with. */
  readonly version: number;
  /** The greatest number of addresses that a host name has had, or 1. */
  readonly mostAddresses: number;
  /** Its connections try the host name's addresses in turn from `address`, if the runtime allows that. */
  createPool(endpoint: string, address: AddressChoice): Pool;
  /** Reads the TLS files again. If they are unusable, the old contents stay. */
  reload(): void;
}

/** A file's contents, or why it cannot be read. `problem` does not contain the path. */
export type FileContents =
  { readonly bytes: Uint8Array; readonly isRegular: boolean } | { readonly problem: string; readonly exists: boolean };

export interface Platform {
  readonly env: Readonly<Record<string, string | undefined>>;
  /** Returns the URL of the web page, if there is one. */
  pageUrl(): string | undefined;
  /** Returns milliseconds on a clock that counts suspended time and cannot be set, if there is one. */
  bootTime(): number | undefined;
  unref(timer: ReturnType<typeof setTimeout>): void;
  /** Resolves once the event loop has handled the IO that is ready. */
  nextTurn(): Promise<void>;
  /** Runs `task` outside the caller's asynchronous context, such as its trace, if the runtime has one. */
  runDetached(task: () => void): void;
  /** Returns an ID of this process if others can listen on the same port. */
  portSharer(): string | undefined;
  /** Names this program and its host for other clients, without arguments or URL paths, which may be secret. */
  processName(): string;
  /** Reads at most about `limit` bytes. */
  readFile(path: string, limit: number): FileContents;
  createConnector(tls: TlsOptions, files: CredentialFiles): Connector;
  /** Returns advice if `error` is a TLS failure that will recur until the settings change. */
  tlsAdvice(error: unknown): string | undefined;
  startKeepAliveThread(settings: Settings, transport: Transport): Promise<KeepAlive>;
}
