// Keeps one screen's data current: it loads the data, and loads it again when the change stream names something shown.

import { ApiError } from '../api/http.js';
import { Reader } from '../api/reader.js';

/** @typedef {import('./hub.js').Frame} Frame */
/**
 * Whether the data still holds: `loading` if newer data is on its way, and `unknown` if the page cannot follow changes.
 * @typedef {'current' | 'loading' | 'unknown'} Freshness
 */
/**
 * What a view can use besides its data.
 * @template Local
 * @typedef {object} Context
 * @property {Route} route The route for which the data was loaded.
 * @property {Local} local The screen's own state, such as a draft. It lasts until the user leaves the object.
 * @property {boolean} isOffline Whether the stream is disconnected, so that the data may be out of date.
 * @property {Freshness} freshness
 * @property {() => void} redraw Call this after changing `local`.
 * @property {() => void} reload Call this after an action, so that its result shows at once.
 */
/**
 * @template Data, Local
 * @typedef {object} Screen
 * @property {() => Local} [local]
 * @property {(reader: Reader, route: Route, local: Local) => Promise<Data>} load
 * @property {(family: string, name: string | null, route: Route, data: Data) => boolean} [dependsOn] Whether a change
 *   affects the screen. `name` is `null` if too many objects changed to name them.
 * @property {{ path: string, data: (frame: Frame) => Data | undefined }} [stream] A stream that carries the data itself.
 * @property {(data: Data, context: Context<Local>) => View} view
 * @property {(local: Local) => boolean} [hasUnsavedWork]
 */
/** @typedef {Screen<unknown, unknown>} AnyScreen */

/** The pause between loads grows with their cost, which keeps an open tab at about 1 % of one of the node's cores. */
const PAUSE_MS = { shortest: 500, longest: 10_000, perRequest: 100, perObject: 0.15 };
const RETRY_MS = 2000;
/** How often a screen that depends on the time is loaded again. */
const REFRESH_MS = 30_000;

/**
 * Checks a screen's types, and erases them so that all screens fit in one table.
 * @template Data
 * @template [Local=undefined]
 * @param {Screen<Data, Local>} screen
 * @returns {AnyScreen}
 */
export function defineScreen(screen) {
  return /** @type {AnyScreen} */ (screen);
}

export class Visit {
  /** The last successful load. @type {{ data: unknown, route: Route, revision: number, isStale: boolean } | null} */
  loaded = null;
  /** Why the last load failed. @type {Error | null} */
  error = null;
  /** What the user's last action did. @type {View} */
  result = null;
  /** While true, changes are noted but not loaded. */
  isPaused = false;
  /** While true, loads read the node's local copy at once, instead of first waiting for a leader. */
  lacksLeader = false;
  #isOutdated = false;
  /** Frames that arrived during a load, which may or may not have seen their changes. @type {Frame[]} */
  #pending = [];
  /** @type {AbortController | null} */
  #loading = null;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #pause;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #refresh;

  /**
   * @param {AnyScreen} screen
   * @param {Route} route
   * @param {() => void} redraw
   */
  constructor(screen, route, redraw) {
    this.screen = screen;
    this.route = route;
    this.redraw = redraw;
    this.local = screen.local?.();
  }

  /** @type {(isOffline: boolean) => View} */
  view(isOffline) {
    if (!this.loaded) return null;
    const { data, route } = this.loaded;
    const { local, redraw } = this;
    const freshness = this.#freshness(isOffline);
    return this.screen.view(data, { route, local, isOffline, freshness, redraw, reload: () => void this.load() });
  }

  /** @type {(isOffline: boolean) => Freshness} */
  #freshness(isOffline) {
    if (isOffline || this.isPaused || this.error || this.loaded?.isStale) return 'unknown';
    return this.#isOutdated || this.#loading ? 'loading' : 'current';
  }

  /** Loads the data now, in place of any load in progress. @returns {Promise<void>} */
  async load() {
    this.stop();
    const loading = (this.#loading = new AbortController());
    this.#isOutdated = false;
    const pauseMs = await this.#read(loading.signal, this.lacksLeader).catch((/** @type {unknown} */ error) => {
      if (loading.signal.aborted) return 0;
      this.error = error instanceof Error ? error : new Error(String(error));
      this.#isOutdated ||= error instanceof ApiError && error.isTemporary;
      return RETRY_MS;
    });
    if (loading.signal.aborted) return;
    this.#loading = null;
    this.#pause = setTimeout(() => {
      this.#pause = undefined;
      this.#catchUp();
    }, pauseMs);
    for (const frame of this.#pending.splice(0)) this.notify(frame);
    this.redraw();
  }

  /** Returns how long to pause before the next load. @type {(signal: AbortSignal, isStale: boolean) => Promise<number>} */
  async #read(signal, isStale) {
    const { route } = this;
    const reader = new Reader(signal, isStale);
    try {
      const data = await this.screen.load(reader, route, this.local);
      signal.throwIfAborted();
      this.loaded = { data, route, revision: reader.revision, isStale };
    } catch (error) {
      if (isStale || !(error instanceof ApiError && error.lacksLeader)) throw error;
      return this.#read(signal, true);
    }
    this.error = null;
    this.#isOutdated ||= isStale;
    if (reader.dependsOnTime) this.#refresh = setTimeout(() => this.invalidate(), REFRESH_MS);
    const cost = reader.requests * PAUSE_MS.perRequest + reader.objects * PAUSE_MS.perObject;
    return Math.min(Math.max(cost, isStale ? RETRY_MS : PAUSE_MS.shortest), PAUSE_MS.longest);
  }

  /** Takes a frame of the screen's stream. @type {(frame: Frame) => void} */
  notify(frame) {
    if (this.screen.stream) {
      const data = this.isPaused ? undefined : this.screen.stream.data(frame);
      if (data === undefined) return;
      this.stop();
      this.loaded = { data, route: this.route, revision: Infinity, isStale: false };
      this.error = null;
    } else if (this.#loading) {
      this.#pending.push(frame);
    } else if (this.#isAffectedBy(frame)) {
      this.invalidate();
    }
  }

  /** @type {(frame: Frame) => boolean} */
  #isAffectedBy({ type, revision = Infinity, changes = [] }) {
    if (type !== 'changed' && type !== 'synced' && type !== 'gap') return false;
    // No change to the data makes an invalid, forbidden or expired request succeed.
    if (this.error instanceof ApiError && [400, 403, 410].includes(this.error.status)) return false;
    if (!this.loaded || this.error) return true;
    const { data, route } = this.loaded;
    if (revision <= this.loaded.revision) return false;
    if (type !== 'changed') return true;
    return changes.some(({ family, names = [], many }) =>
      (many ? [null] : names).some((name) => this.screen.dependsOn?.(family, name, route, data)),
    );
  }

  /** Loads the data again, as soon as the pause after the last load is over. @returns {void} */
  invalidate() {
    this.#isOutdated = true;
    this.#catchUp();
  }

  /** @returns {void} */
  #catchUp() {
    if (this.#isOutdated && !this.isPaused && !this.#loading && this.#pause === undefined) void this.load();
  }

  /** Cancels the load in progress, and any that is scheduled. @returns {void} */
  stop() {
    this.#loading?.abort();
    clearTimeout(this.#pause);
    clearTimeout(this.#refresh);
    this.#loading = null;
    this.#pause = undefined;
  }
}
