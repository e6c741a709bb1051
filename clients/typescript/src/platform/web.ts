/** The platform for browsers and other runtimes with `fetch`. The runtime manages connections and TLS. */

import { concat, totalLength } from '../bytes.js';
import { InvalidError } from '../errors.js';
import type { Exchange, HttpRequest, HttpResponse, Platform, Pool } from './platform.js';

function needsNode(what: string): InvalidError {
  return new InvalidError(`${what} is supported only in Node`);
}

function pageUrl(): string | undefined {
  return (globalThis as { location?: { href: string } }).location?.href;
}

function processName(): string {
  const host = (globalThis as { location?: { host?: string } }).location?.host;
  return host ? `browser@${host.slice(0, 64)}` : 'javascript';
}

/** Adds the parts of the body to `parts` as they arrive. */
async function receive(
  url: string,
  request: HttpRequest,
  signal: AbortSignal,
  parts: Uint8Array[],
): Promise<HttpResponse> {
  const { method, headers, body = null } = request;
  // A browser's cache makes a request wait for an earlier one with the same URL, such as a probe or a long poll.
  const caching = pageUrl() === undefined ? {} : { cache: 'no-store' as const };
  const response = await fetch(url, { method, headers, body, signal, redirect: 'manual', ...caching });
  // A browser hides the status of a redirect that it did not follow.
  const status = response.type === 'opaqueredirect' ? 302 : response.status;
  const head = { status, headers: Object.fromEntries(response.headers) };
  const reader = (response.body as ReadableStream<Uint8Array> | null)?.getReader();
  if (request.stream && status === 200 && reader) {
    const next = (): Promise<IteratorResult<Uint8Array>> => reader.read() as Promise<IteratorResult<Uint8Array>>;
    return { ...head, body: new Uint8Array(), chunks: { next } };
  }

  for (let part = await reader?.read(); part?.value; part = await reader?.read()) parts.push(part.value);
  return { ...head, body: concat(parts) };
}

function createPool(endpoint: string): Pool {
  return {
    send(request): Exchange {
      const controller = new AbortController();
      const parts: Uint8Array[] = [];
      return {
        response: receive(endpoint + request.target, request, controller.signal, parts),
        receivedBytes: () => totalLength(parts),
        // `fetch` does not reveal how far a failed request got.
        maybeSent: () => true,
        cancel: controller.abort.bind(controller, undefined),
      };
    },
    retire: () => undefined,
  };
}

export const platform: Platform = {
  env: {},
  pageUrl,
  bootTime: () => undefined,

  unref(timer) {
    // In a browser, a timer is a number.
    (timer as { unref?: () => void }).unref?.();
  },

  nextTurn: () => new Promise((resolve) => setTimeout(resolve)),
  runDetached: (task) => task(),
  portSharer: () => undefined,
  processName,
  readFile: () => ({ problem: 'files are supported only in Node', exists: false }),

  createConnector: (tls) => ({
    version: 0,
    mostAddresses: 1,
    createPool(endpoint) {
      if (Object.values(tls).some(Boolean)) throw needsNode('the tls option');
      return createPool(endpoint);
    },
    reload: () => undefined,
  }),

  tlsAdvice: () => undefined,
  startKeepAliveThread: () => Promise.reject(needsNode('keepAlive: "thread"')),
};
