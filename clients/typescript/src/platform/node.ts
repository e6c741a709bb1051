/** The platform for Node. */

import { Buffer } from 'node:buffer';
import { readFileSync } from 'node:fs';
import { uptime } from 'node:os';
import process from 'node:process';
import { InvalidError, messageOf } from '../errors.js';
import { NodePool } from './node-pool.js';
import { secureContext, tlsAdvice } from './node-tls.js';
import type { Platform } from './platform.js';

export const platform: Platform = {
  env: process.env,
  defaultUrl: () => 'http://127.0.0.1:7070',

  bootTime() {
    // On other systems, the uptime is too coarse or is derived from the wall clock.
    if (process.platform !== 'linux') return undefined;
    try {
      return uptime() * 1000;
    } catch {
      return undefined;
    }
  },

  unref(timer) {
    timer.unref();
  },

  readFile(path, what) {
    try {
      return readFileSync(path, 'utf8').replace(/^\uFEFF/, '');
    } catch (error) {
      throw new InvalidError(`cannot read ${what}: ${messageOf(error)}`);
    }
  },

  toBase64: (bytes) => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('base64'),
  // The copy keeps `bytes.buffer` from exposing the rest of Node's shared buffer pool.
  fromBase64: (text) => new Uint8Array(Buffer.from(text, 'base64')),

  createPool(endpoint, tls) {
    const url = new URL(endpoint);
    return new NodePool(url, url.protocol === 'https:' ? secureContext(tls, platform) : undefined);
  },

  tlsAdvice,

  async startKeepAliveThread(settings) {
    const { KeepAliveThread } = await import('../session/thread.js');
    return KeepAliveThread.start(settings);
  },
};
