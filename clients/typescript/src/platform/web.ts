/** The platform for browsers and other runtimes with `fetch`. The runtime manages connections and TLS. */

import { InvalidError } from '../errors.js';
import type { Exchange, HttpRequest, HttpResponse, Platform, Pool } from './platform.js';

function needsNode(what: string): InvalidError {
  return new InvalidError(`${what} is supported only in Node`);
}

function pageUrl(): string | undefined {
  return (globalThis as { location?: { href: string } }).location?.href;
}

async function receive(url: string, request: HttpRequest, signal: AbortSignal): Promise<HttpResponse> {
  const { method, headers, body = null } = request;
  // A browser's cache makes a request wait for an earlier one with the same URL, such as a probe or a long poll.
  const caching = pageUrl() === undefined ? {} : { cache: 'no-store' };
  const response = await fetch(url, { method, headers, body, signal, redirect: 'manual', ...caching });
  // A browser hides the status of a redirect that it did not follow.
  const status = response.type === 'opaqueredirect' ? 302 : response.status;
  const head = { status, headers: Object.fromEntries(response.headers) };
  if (request.stream && status === 200 && response.body) {
    const reader = (response.body as ReadableStream<Uint8Array>).getReader();
    const next = (): Promise<IteratorResult<Uint8Array>> => reader.read() as Promise<IteratorResult<Uint8Array>>;
    return { ...head, body: new Uint8Array(), chunks: { next } };
  }
  return { ...head, body: new Uint8Array(await response.arrayBuffer()) };
}

function createPool(endpoint: string): Pool {
  return {
    send(request): Exchange {
      const controller = new AbortController();
      return {
        response: receive(endpoint + request.target, request, controller.signal),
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
  portSharer: () => undefined,
  readFile: () => ({ problem: 'files are supported only in Node', exists: false }),

  toBase64: (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join('')),
  fromBase64: (text) => Uint8Array.from(atob(text), (character) => character.charCodeAt(0)),

  createConnector: (tls) => ({
    version: 0,
    createPool(endpoint) {
      if (Object.values(tls).some(Boolean)) throw needsNode('the tls option');
      return createPool(endpoint);
    },
    reload: () => undefined,
  }),

  tlsAdvice: () => undefined,
  startKeepAliveThread: () => Promise.reject(needsNode('keepAlive: "thread"')),
};
