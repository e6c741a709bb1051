// Keeps one connection open per stream, and passes its frames to all subscribers.
//
// Over HTTP/1.1, a browser opens at most six connections to a node, for all tabs together. The tabs therefore share a
// hub, which runs in a shared worker.

import { ApiError, parseJson, send } from '../api/http.js';

/**
 * A frame from the server, or one of two that the hub adds: `offline` when the connection failed, and `rejected` when
 * the subscriber's token was not accepted.
 * @typedef {object} Frame
 * @property {string} type
 * @property {number} [revision]
 * @property {{ family: string, names?: string[], many?: boolean }[]} [changes]
 * @property {Schemas['Summary']} [summary]
 * @property {Schemas['Problem']} [problem]
 * @property {string} [reason]
 * @property {boolean} [lacksLeader] Whether the connection failed only because the node has no leader.
 */
/**
 * @typedef {object} Subscription
 * @property {string} path The stream's path and query.
 * @property {string} principal Only subscribers with the same principal share a connection.
 * @property {string | null} token
 */
/** @typedef {Subscription & { notify: (frame: Frame) => void }} Subscriber */

/** Every stream sends a frame at least every 5 seconds, so a longer silence means that the connection is dead. */
const SILENCE_MS = 12_000;
const RETRY_MS = { first: 250, longest: 3000, forbidden: 15_000 };

/** @type {Map<string, Stream>} */
const streams = new Map();

/**
 * Starts passing frames to a subscriber, and returns the function that stops it.
 * @type {(subscriber: Subscriber) => () => void}
 */
export function subscribe(subscriber) {
  const key = JSON.stringify([subscriber.path, subscriber.principal]);
  const stream = streams.get(key) ?? new Stream();
  streams.set(key, stream);
  stream.subscribers.add(subscriber);
  if (stream.greeting) subscriber.notify(stream.greeting);
  void stream.run();
  return () => {
    stream.subscribers.delete(subscriber);
    if (stream.subscribers.size > 0) return;
    if (streams.get(key) === stream) streams.delete(key);
    stream.connection?.abort();
  };
}

class Stream {
  /** @type {Set<Subscriber>} */
  subscribers = new Set();
  /** The frame that brings a new subscriber up to date. @type {Frame | null} */
  greeting = null;
  /** Set while {@link run} is running. @type {AbortController | null} */
  connection = null;
  retryMs = RETRY_MS.first;

  /** Connects and reconnects until no subscriber is left. @returns {Promise<void>} */
  async run() {
    if (this.connection) return;
    for (let [first] = this.subscribers; first; [first] = this.subscribers) {
      this.connection = new AbortController();
      const error = await this.read(first, this.connection).catch((/** @type {unknown} */ thrown) => thrown);
      this.connection.abort();
      if (error instanceof ApiError && error.status === 401) this.reject(first.token);
      else if (error instanceof ApiError)
        this.publish({ type: 'offline', reason: error.message, lacksLeader: error.lacksLeader });
      else this.publish({ type: 'offline', reason: 'the connection to the node was lost' });
      const pauseMs = error instanceof ApiError && error.status === 403 ? RETRY_MS.forbidden : this.retryMs;
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
      this.retryMs = Math.min(this.retryMs * 2, RETRY_MS.longest);
    }
    this.connection = this.greeting = null;
  }

  /** Reads one connection to its end. @type {(as: Subscription, connection: AbortController) => Promise<void>} */
  async read({ path, token }, connection) {
    const watch = () => setTimeout(() => connection.abort(), SILENCE_MS);
    let watchdog = watch();
    try {
      const response = await send({ path }, token, connection.signal);
      for await (const line of lines(response)) {
        clearTimeout(watchdog);
        watchdog = watch();
        const frame = /** @type {Frame} */ (parseJson(line));
        if (frame.problem) throw new ApiError(frame.problem.status, frame.problem);
        if (frame.type === 'bye') {
          throw frame.reason === 'no_leader'
            ? new ApiError(503, { code: 'no_leader', detail: 'the node has no leader' })
            : new ApiError(0, { detail: 'the node closed the connection' });
        }
        this.retryMs = RETRY_MS.first;
        this.publish(frame);
      }
    } finally {
      clearTimeout(watchdog);
    }
  }

  /** @type {(frame: Frame) => void} */
  publish(frame) {
    // A summary has samples only if they changed.
    if (frame.summary) frame.summary.samples ??= this.greeting?.summary?.samples ?? [];
    this.greeting = frame.summary || frame.type === 'offline' ? frame : { type: 'synced', revision: frame.revision };
    for (const subscriber of this.subscribers) subscriber.notify(frame);
  }

  /** Removes the subscribers that have this token. The others may have valid ones. @type {(token: string | null) => void} */
  reject(token) {
    for (const subscriber of [...this.subscribers].filter((it) => it.token === token)) {
      this.subscribers.delete(subscriber);
      subscriber.notify({ type: 'rejected' });
    }
  }
}

/** @type {(response: Response) => AsyncGenerator<string>} */
async function* lines(response) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  for (let chunk = await reader?.read(); chunk && !chunk.done; chunk = await reader?.read()) {
    const parts = (rest + chunk.value).split('\n');
    rest = parts.pop() ?? '';
    yield* parts.filter((line) => line !== '');
  }
}
