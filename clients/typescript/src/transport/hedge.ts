/** Sends a renewal to a second node if the first is slow, because a failover after a timeout could be too late. */

import { platform } from '#platform';
import { now } from '../clock.js';
import { ClosedError } from '../errors.js';
import type { Call, Failure, Reply } from './call.js';
import type { Route } from './endpoints.js';
import { PEAK_RENEWALS, RenewalSlots } from './renewal-slots.js';
import type { Transport } from './transport.js';

const SUPERSEDED = new ClosedError('the renewal is no longer needed');

/** Without a limit, many sessions would double the load on a cluster that is already slow. */
const MAX_HEDGES = 16;
/** The limit while a node behind a single URL is silent. A proxy that chooses a node per request defeats the proof. */
const BALANCED_ATTEMPTS = 4;

export interface Hedged {
  /** The first reply or final rejection, or else the last failure. It is `undefined` after `cancel`. */
  readonly outcome: Promise<Reply | Failure | undefined>;
  cancel(): void;
}

interface Urgency {
  readonly ttl: number;
  /** Of the waiting renewals, the earliest deadline goes first. */
  readonly deadline: number;
  readonly isRetry: boolean;
}

export function sendHedged(transport: Transport, call: Call, { ttl, deadline, isRetry }: Urgency): Hedged {
  const { endpoints } = transport;
  const controller = new AbortController();
  const signals = [controller.signal, transport.closed];
  const timeout = Math.min(transport.attemptTimeout, Math.max(ttl / 3, 500));

  let running = 0;
  let started = 0;
  let first: Route;
  let timer: ReturnType<typeof setTimeout> | undefined;
  let leaveSlot: (() => void) | undefined;
  let finish: (outcome?: Reply | Failure) => void;

  const start = async (route: Route): Promise<void> => {
    running++;
    started++;
    if (started === 1 || (route.balancer?.needsProof && started < BALANCED_ATTEMPTS)) hedgeLater();
    const outcome = await transport.attempt(call, { route, timeout, signals }).catch(() => undefined);
    running--;
    if (outcome?.ok && route !== first) endpoints.failOver(first);
    if (!outcome || outcome.ok || outcome.action === 'stop' || running === 0) finish(outcome);
  };

  const hedge = (): void => {
    // One successful hedge causes a failover, after which all late renewals follow it.
    if (endpoints.current !== first) {
      void start(endpoints.current);
    } else if (transport.hedges >= MAX_HEDGES) {
      hedgeLater();
    } else {
      transport.hedges++;
      void start(endpoints.next).finally(() => transport.hedges--);
    }
  };

  const hedgeLater = (): void => {
    timer = setTimeout(hedge, Math.max(ttl / 12, 250));
    platform.unref(timer);
  };

  const startFirst = (): void => {
    first = endpoints.current;
    void start(first);
  };

  const outcome = new Promise<Reply | Failure | undefined>((resolve) => {
    finish = (result) => {
      clearTimeout(timer);
      resolve(result);
      if (running > 0) controller.abort(SUPERSEDED);
      leaveSlot?.();
      leaveUsualSlot();
    };
  });

  const left = Math.max(0, Math.min(ttl, deadline - now()));
  const peak = (transport.peakRenewals[Math.clz32(ttl / 1000)] ??= new RenewalSlots(PEAK_RENEWALS));
  // A late renewal does without this slot, because a claim matters more than a connection.
  const leaveUsualSlot = transport.usualRenewals.take({ deadline, patience: left / 12 }, () => {
    // Slow responses to others must not use up a short TTL, so only a retry waits without a limit.
    leaveSlot = peak.take({ deadline, patience: isRetry ? Infinity : left / 3 }, startFirst);
  });

  return {
    outcome,
    cancel() {
      finish();
    },
  };
}
