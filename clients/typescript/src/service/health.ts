/** Runs an instance's health check, and turns the results of its probes into a status. */

import { onAbort } from '../abort.js';
import { callable } from '../arguments.js';
import { now, sleep } from '../clock.js';
import { formatDuration, timeLimit } from '../duration.js';
import type { Duration } from '../duration.js';
import { messageOf } from '../errors.js';

export interface HealthCheckOptions {
  /**
   * Decides the instance's status. The instance is not picked until it first succeeds. It fails by throwing or by
   * returning `false`, and a {@link HealthWarning} sets the status `warning`. `signal` aborts at the timeout.
   * Calls never overlap, so a call must settle once `signal` has aborted.
   */
  check?: ((signal: AbortSignal) => unknown) | undefined;
  /** The pause between calls of `check`. Default: 5 s. A starting instance is checked more often. */
  checkInterval?: Duration | undefined;
  /** The time after which a call of `check` counts as a failure. Default: 2 s. */
  checkTimeout?: Duration | undefined;
}

/** A health check throws this if the instance still works, but needs attention. */
export class HealthWarning extends Error {
  override name = 'HealthWarning';
}

export interface Health {
  status: 'starting' | 'passing' | 'warning' | 'critical';
  note: string | undefined;
}

const NOTE_BYTES = 256;
const FAILURES_TO_CHANGE = 3;
const SUCCESSES_TO_CHANGE = 2;
/** While the instance is starting, the pause between probes doubles from one of these to the other. */
const STARTUP_PAUSES = [100, 1000] as const;

/** Makes a valid note of any text. */
export function toNote(text: string): string | undefined {
  const note = text.replace(/[\p{Control}\p{Surrogate}]/gu, ' ').trim();
  const fitting = (bytes: number): string =>
    note.slice(0, new TextEncoder().encodeInto(note, new Uint8Array(bytes)).read);
  return fitting(NOTE_BYTES) === note ? note || undefined : `${fitting(NOTE_BYTES - 3)}...`;
}

export function overridesCheck(status: string | undefined): boolean {
  return status === 'maintenance' || status === 'draining';
}

export class HealthCheck {
  /** The result that last changed the status. */
  health: Health = { status: 'starting', note: undefined };
  hasSucceeded = false;
  readonly #probe: (signal: AbortSignal) => unknown;
  readonly #interval: number;
  readonly #timeout: number;
  #failures = 0;
  #successes = 0;
  /** The call that has not settled yet. */
  #call: Promise<unknown> | undefined;

  constructor(probe: (signal: AbortSignal) => unknown, options: HealthCheckOptions) {
    callable(probe, 'check');
    this.#probe = probe;
    this.#interval = timeLimit(options.checkInterval ?? '5s', 'checkInterval');
    this.#timeout = timeLimit(options.checkTimeout ?? '2s', 'checkTimeout');
  }

  /** Returns whether the check's status should replace the one that the cluster has. */
  contradicts(recorded: string | undefined): boolean {
    return recorded !== this.health.status && !overridesCheck(recorded);
  }

  /** Probes until `stop` aborts. It keeps no process alive. */
  async run(stop: AbortSignal, onChange: () => void): Promise<void> {
    // The quick probes at startup must not make a slow start critical sooner than normal ones would.
    const earlyUntil = now() + this.#interval * FAILURES_TO_CHANGE;
    let startupPause: number = STARTUP_PAUSES[0];
    while (!stop.aborted) {
      if (this.#record(await this.#probeOnce(stop), now() < earlyUntil)) onChange();
      const pause = this.health.status === 'starting' ? Math.min(startupPause, this.#interval) : this.#interval;
      startupPause = Math.min(startupPause * 2, STARTUP_PAUSES[1]);
      await sleep(pause * (0.9 + 0.2 * Math.random()), [stop], true).catch(() => undefined);
    }
  }

  async #probeOnce(stop: AbortSignal): Promise<Health> {
    const ender = new AbortController();
    const stopListening = onAbort([stop], () => {
      ender.abort();
    });
    const timedOut = sleep(this.#timeout, [ender.signal], true).then(() => {
      throw new Error(`the health check timed out after ${formatDuration(this.#timeout, 'checkTimeout')}`);
    });

    try {
      // Calls never pile up: one that has outlasted its timeout must settle first, and its result is discarded.
      if (this.#call) await Promise.race([timedOut, this.#call.catch(() => undefined)]);
      this.#call = Promise.resolve(ender.signal)
        .then(this.#probe)
        .finally(() => (this.#call = undefined));
      const result = await Promise.race([timedOut, this.#call]);
      if (result === false) return { status: 'critical', note: 'the health check returned false' };
      return { status: 'passing', note: undefined };
    } catch (error) {
      return { status: error instanceof HealthWarning ? 'warning' : 'critical', note: toNote(messageOf(error)) };
    } finally {
      stopListening();
      ender.abort();
    }
  }

  /** Applies a probe's result. Returns whether the status changed. */
  #record(result: Health, isEarly: boolean): boolean {
    const [isSuccess, differs] = [result.status !== 'critical', result.status !== this.health.status];
    this.#successes = differs && isSuccess ? this.#successes + 1 : 0;
    this.#failures = differs && !isSuccess ? this.#failures + 1 : 0;
    const changes = isSuccess
      ? !this.hasSucceeded || this.#successes >= SUCCESSES_TO_CHANGE
      : this.#failures >= FAILURES_TO_CHANGE && (this.hasSucceeded || !isEarly);
    if (changes) {
      [this.health, this.#failures, this.#successes] = [result, 0, 0];
      this.hasSucceeded ||= isSuccess;
    }
    return changes;
  }
}
