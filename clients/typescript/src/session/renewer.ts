/** Keeps one request in flight for all renewals that are due. */

import { Alarm, now } from '../clock.js';
import { Backoff } from '../transport/backoff.js';
import type { Failure, Reply } from '../transport/call.js';
import { Hedger } from '../transport/hedge.js';
import type { Transport } from '../transport/transport.js';
import type { Renewal, RenewalListener, Subject } from './keep-alive.js';
import { MAX_RENEWALS, outcomesOf, sharedCall } from './shared-renewal.js';

/** The pause after the error of a single item. */
const RETRY_DELAY = 1000;
/** The most items in a request for some time after a rejection, which may come from a proxy's limit for bodies. */
const FEW_RENEWALS = 100;
const SMALL_PERIOD = 600_000;

interface Entry {
  subject: Subject;
  readonly ttl: number;
  readonly listener: RenewalListener;
  due: number;
  /** An estimate, which only decides how urgent the renewal is. */
  expiry: number;
}

/** It has either any number of items, or one call. */
export class Renewer {
  readonly #hedger: Hedger;
  readonly #entries = new Set<Entry>();
  readonly #backoff = new Backoff();
  readonly #alarm = new Alarm(() => void this.#run());
  #wakeAt = Infinity;
  /** The end of the pause after a failed request. */
  #notBefore = 0;
  #smallUntil = -Infinity;
  #isSending = false;

  constructor(transport: Transport) {
    this.#hedger = new Hedger(transport);
  }

  start(subject: Subject, ttl: number, delay: number, listener: RenewalListener): Renewal {
    const due = now() + delay;
    const entry: Entry = { subject, ttl, listener, due, expiry: due + (ttl * 2) / 3 };
    this.#entries.add(entry);
    this.#wakeBy(due);

    return {
      update: (next, within = ttl / 3) => {
        entry.subject = next;
        entry.due = Math.min(entry.due, now() + within);
        if (this.#entries.has(entry)) this.#wakeBy(entry.due);
      },
      stop: () => {
        this.#entries.delete(entry);
        if (this.#entries.size > 0) return;
        this.#wakeAt = Infinity;
        this.#alarm.clear();
      },
    };
  }

  #wakeBy(at: number): void {
    if (this.#isSending || at >= this.#wakeAt) return;
    this.#wakeAt = at;
    this.#alarm.set(Math.max(at, this.#notBefore));
  }

  async #run(): Promise<void> {
    this.#wakeAt = Infinity;
    if (this.#least('due') <= now()) {
      this.#isSending = true;
      // All entries wait for this request, so the shortest TTL sets its pace.
      const isOpen = await this.#send(this.#takeDue(), this.#least('ttl'));
      if (!isOpen) return;
      this.#isSending = false;
    }
    this.#wakeBy(this.#least('due'));
  }

  #least(field: 'due' | 'ttl'): number {
    return [...this.#entries].reduce((least, entry) => Math.min(least, entry[field]), Infinity);
  }

  #leastValidity(): number {
    const time = now();
    const left = [...this.#entries].map((entry) => entry.expiry - time);
    return left.reduce((least, validity) => (validity > 0 ? Math.min(least, validity) : least), Infinity);
  }

  #takeDue(): Entry[] {
    const time = now();
    // Items that are renewed a little early stay together, which keeps the requests few.
    const due = [...this.#entries].filter((entry) => entry.due <= time + entry.ttl / 12);
    const limit = time < this.#smallUntil ? FEW_RENEWALS : MAX_RENEWALS;
    const batch = due.sort((a, b) => a.expiry - b.expiry).slice(0, limit);
    for (const entry of batch) entry.due = Infinity;
    return batch;
  }

  /** Returns false if the transport is closed. */
  async #send(batch: readonly Entry[], ttl: number): Promise<boolean> {
    const subjects = batch.map(({ subject }) => subject);
    const items = subjects.filter((subject) => 'list' in subject);
    const call = subjects.find((subject) => 'method' in subject) ?? sharedCall(items);
    const whole = await this.#hedger.send({ ...call, kind: 'renewal', background: true }, ttl, () =>
      this.#leastValidity(),
    );
    if (!whole) return false;

    const received = now();
    if (!whole.ok && (whole.action === 'stop' || whole.type === 'protocol')) this.#smallUntil = received + SMALL_PERIOD;
    if (whole.ok) this.#backoff.reset();
    else this.#notBefore = received + Math.min(this.#backoff.next(whole.retryAfter), ttl / 12);

    const outcomes = whole.ok ? outcomesOf(items, whole) : [];
    for (const [index, entry] of batch.entries()) {
      const outcome = outcomes[index] ?? whole;
      if (outcome.ok) entry.expiry = outcome.sent + entry.ttl;
      entry.due = Math.min(entry.due, whole.ok ? nextDue(outcome, entry.ttl) : received);
      if (this.#entries.has(entry)) entry.listener({ subject: subjects[index] ?? call, outcome, received });
    }
    return true;
  }
}

function nextDue(outcome: Reply | Failure, ttl: number): number {
  if (outcome.ok) return outcome.sent + ttl / 3;
  // An instance that stands by gets this error for as long as its successor lives.
  return now() + (outcome.problem?.code === 'instance_replaced' ? ttl / 3 : Math.min(RETRY_DELAY, ttl / 12));
}
