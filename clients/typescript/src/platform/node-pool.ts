/** Sends requests with `node:http` and `node:https`. Unlike `fetch`, they support TLS settings per client. */

import { Buffer } from 'node:buffer';
import http from 'node:http';
import https from 'node:https';
import type { LookupFunction } from 'node:net';
import type { SecureContext } from 'node:tls';
import type { AddressChoice, Exchange, HttpRequest, HttpResponse, Pool } from './platform.js';

const EMPTY = new Uint8Array();
/** An agent closes the connections that have been idle for its `timeout`, so those of a burst do not stay. */
const AGENT = { keepAlive: true, timeout: 10_000 };

export class NodePool implements Pool {
  readonly #agent: http.Agent;
  readonly #isSecure: boolean;
  readonly #host: string;
  readonly #port: string;
  readonly #prefix: string;
  readonly #address: AddressChoice;

  constructor(url: URL, secureContext: SecureContext | undefined, lookup: LookupFunction, address: AddressChoice) {
    this.#address = address;
    this.#isSecure = secureContext !== undefined;
    const options = { ...AGENT, lookup };
    this.#agent = secureContext ? new https.Agent({ ...options, secureContext }) : new http.Agent(options);
    this.#host = url.hostname.replace(/^\[|\]$/g, '');
    this.#port = url.port;
    this.#prefix = url.pathname.replace(/\/$/, '');
  }

  send({ method, target, headers, body, stream, background }: HttpRequest): Exchange {
    // Node would send the body of a DELETE without any framing.
    if (body !== undefined) headers['content-length'] = String(Buffer.byteLength(body));
    const request = (this.#isSecure ? https : http).request({
      agent: this.#agent,
      host: this.#host,
      port: this.#port,
      path: this.#prefix + target,
      method,
      headers,
    });

    let isConnected = false;
    let received = 0;
    request.on('socket', (socket) => {
      if (background) socket.unref();
      const onConnect = (): void => {
        isConnected = true;
        this.#address.connected = socket.remoteAddress;
      };
      isConnected = request.reusedSocket;
      if (isConnected) return;

      socket.once(this.#isSecure ? 'secureConnect' : 'connect', onConnect);
      socket.once('connectionAttemptTimeout', () => (this.#address.hasTimedOut = true));
    });

    const response = new Promise<HttpResponse>((resolve, reject) => {
      request.on('error', reject);
      request.on('response', (message) => {
        const status = message.statusCode ?? 0;
        message.on('error', reject);
        if (stream && status === 200) {
          const chunks = message[Symbol.asyncIterator]() as AsyncIterator<Uint8Array>;
          resolve({ status, headers: message.headers, body: EMPTY, chunks });
          return;
        }

        const parts: Uint8Array[] = [];
        message.on('data', (part: Uint8Array) => {
          parts.push(part);
          received += part.length;
        });
        message.on('end', () => {
          const whole = parts.length > 1 ? Buffer.concat(parts) : (parts[0] ?? EMPTY);
          resolve({ status, headers: message.headers, body: whole });
        });
      });
    });

    request.end(body);
    return { response, receivedBytes: () => received, maybeSent: () => isConnected, cancel: () => request.destroy() };
  }

  retire(): void {
    this.#agent.maxFreeSockets = 0;
    for (const sockets of Object.values(this.#agent.freeSockets)) {
      for (const socket of [...(sockets ?? [])]) socket.destroy();
    }
  }
}
