/** Runs the keep-alive in a worker thread, where a blocked event loop cannot delay it. */

import { once } from 'node:events';
import { MessageChannel, Worker, receiveMessageOnPort } from 'node:worker_threads';
import type { MessagePort } from 'node:worker_threads';
import { now } from '../clock.js';
import type { Settings } from '../config.js';
import { InvalidError, messageOf } from '../errors.js';
import type { Affinity } from '../transport/affinity.js';
import type { Transport } from '../transport/transport.js';
import type { KeepAlive, Renewal, RenewalListener, Subject } from './keep-alive.js';
import { elapsedSince } from './thread-protocol.js';
import type { Command, Report, ThreadData } from './thread-protocol.js';

export class KeepAliveThread implements KeepAlive {
  readonly isOnEventLoop = false;
  readonly #worker: Worker;
  readonly #port: MessagePort;
  readonly #affinity: Affinity;
  readonly #listeners = new Map<number, RenewalListener>();
  #lastId = 0;

  static async start(settings: Settings, transport: Transport): Promise<KeepAliveThread> {
    const { port1, port2 } = new MessageChannel();
    try {
      const worker = new Worker(new URL('./thread-main.js', import.meta.url), {
        workerData: { settings, pipes: transport.files.pipes(settings), port: port2 } satisfies ThreadData,
        transferList: [port2],
        // Flags such as --input-type would fail in the thread, and preloaded modules do not belong there.
        execArgv: [],
      });
      await once(worker, 'message');
      return new KeepAliveThread(worker, port1, transport.affinity);
    } catch (cause) {
      port1.close();
      const advice = 'a bundler must leave coracle-client external';
      throw new InvalidError(`cannot start the keep-alive thread: ${messageOf(cause)}; ${advice}`, 'none', { cause });
    }
  }

  private constructor(worker: Worker, port: MessagePort, affinity: Affinity) {
    this.#worker = worker;
    this.#port = port;
    this.#affinity = affinity;
    affinity.share((sighting) => this.#post({ type: 'cluster', sighting }));
    port.on('message', (report: Report) => {
      this.#deliver(report);
    });
    // Without renewals, everything is reported as lost when its validity ends. This adds the cause.
    worker.on('error', (error) => {
      process.emitWarning(`the keep-alive thread of coracle-client failed: ${messageOf(error)}`);
    });
    port.unref();
    worker.unref();
  }

  start(subject: Subject, ttl: number, delay: number, listener: RenewalListener): Renewal {
    const id = ++this.#lastId;
    this.#listeners.set(id, listener);
    this.#post({ type: 'start', id, subject, ttl, delay });
    return {
      update: (next, within) => {
        this.#post({ type: 'update', id, subject: next, delay: within });
      },
      stop: () => {
        if (this.#listeners.delete(id)) this.#post({ type: 'stop', id });
      },
    };
  }

  flush(): void {
    for (let next; (next = receiveMessageOnPort(this.#port));) this.#deliver(next.message as Report);
  }

  async close(): Promise<void> {
    this.#port.close();
    this.#worker.ref();
    await this.#worker.terminate();
  }

  #post(command: Command): void {
    this.#port.postMessage(command);
  }

  /** Translates the result's times from the thread's clock to this one. */
  #deliver(report: Report): void {
    if (report.type === 'cluster') {
      this.#affinity.adopt(report.sighting, false);
      return;
    }
    const { id, result, stamp } = report;
    const received = now() - elapsedSince(stamp);
    const { outcome } = result;
    const local = outcome.ok ? { ...outcome, sent: outcome.sent + received - result.received } : outcome;
    this.#listeners.get(id)?.({ subject: result.subject, outcome: local, received });
  }
}
