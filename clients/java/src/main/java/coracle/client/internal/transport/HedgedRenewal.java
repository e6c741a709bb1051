package coracle.client.internal.transport;

import coracle.client.errors.ProtocolException;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.concurrent.Scheduler;
import java.time.Duration;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;

/**
 * One round of a renewal: while an attempt has no response, another starts on the next node.
 *
 * <p>A silent node cannot be told from a slow one. Waiting for it would use up the TTL, and aborting attempts early
 * would never succeed on a cluster that is slow everywhere. So earlier attempts continue, and the first response wins.
 */
final class HedgedRenewal<T> {
    private static final int MAX_ATTEMPTS = 4;
    private static final Duration MIN_DELAY = Duration.ofMillis(250);

    /** Stops the attempts that lost. It is shared, because every round ends with it. */
    private static final CancellationException ROUND_ENDED = new CancellationException("the renewal has ended");

    private final Transport transport;
    private final Scheduler scheduler;
    private final RenewalSlots peakSlots;
    private final Call call;
    private final Function<Response, T> reader;
    private final boolean isRetry;
    private final Moment deadline;
    private final Duration timeLeft;
    private final Duration delay;
    private final Duration timeout;
    private final CompletableFuture<T> result = new CompletableFuture<>();
    private final Cancellation losers = new Cancellation();
    private final AtomicBoolean mayReauthenticate = new AtomicBoolean(true);
    private final AtomicInteger running = new AtomicInteger();

    HedgedRenewal(
            Transport transport,
            Scheduler scheduler,
            Call call,
            Duration ttl,
            Urgency urgency,
            Function<Response, T> reader) {
        this.transport = transport;
        this.scheduler = scheduler;
        this.call = call;
        this.reader = reader;
        peakSlots = transport.peakSlots(ttl);
        isRetry = urgency.isRetry();
        deadline = scheduler.now().plus(urgency.timeLeft());
        timeLeft = Durations.min(ttl, urgency.timeLeft());
        delay = Durations.max(ttl.dividedBy(12), MIN_DELAY);
        timeout = Durations.min(Transport.ATTEMPT_TIMEOUT, ttl);
    }

    CompletableFuture<T> run(Cancellation cancellation) {
        var ended = cancellation.bind(result).whenComplete((value, error) -> losers.cancel(ROUND_ENDED));
        // Renewals that are due together share connections, but a claim matters more than a connection.
        Duration usualPatience = timeLeft.dividedBy(12);
        // Slow responses to others must not use up a short TTL, so only a retry waits without a limit.
        Duration peakPatience = isRetry ? Moment.FOREVER : timeLeft.dividedBy(3);

        inTurn(transport.usualSlots, usualPatience, () -> inTurn(peakSlots, peakPatience, () -> start(1)));
        return ended;
    }

    /** Runs {@code task} once the round has a slot, or else after {@code patience}. */
    private void inTurn(RenewalSlots slots, Duration patience, Runnable task) {
        var hasRun = new AtomicBoolean();
        Runnable once = () -> {
            if (!hasRun.getAndSet(true)) {
                task.run();
            }
        };

        slots.acquire(deadline, losers, once);
        if (!hasRun.get()) {
            Runnable cancelTimer = scheduler.after(patience, once);
            losers.onCancel(reason -> cancelTimer.run());
        }
    }

    private void start(int number) {
        if (result.isDone()) {
            return;
        }

        Routes.Route route = transport.routes().current();
        running.incrementAndGet();
        if (number < MAX_ATTEMPTS) {
            long successes = transport.successfulRenewals.get();
            Runnable cancelTimer = scheduler.after(delay, () -> {
                if (!result.isDone()) {
                    // A failover closes all connections. Far from the cluster, each new one would cause the next.
                    if (transport.successfulRenewals.get() == successes) {
                        transport.routes().failOver(route);
                    }
                    if (number == 1) {
                        transport.hedgeSlots.acquire(deadline, losers, () -> start(2));
                    } else {
                        start(number + 1);
                    }
                }
            });
            losers.onCancel(reason -> cancelTimer.run());
        }

        // Once all attempts have started, a new round is more promising than a long wait for these.
        Duration limit = number == 1 ? timeout : Durations.max(timeout.minus(delay.multipliedBy(number - 1)), delay);
        Futures.attempt(() -> transport.attempt(
                        call, Transport.Kind.RENEWAL, AttemptLimit.fixed(limit), losers, mayReauthenticate))
                .thenApply(reader)
                .whenComplete((value, failure) -> {
                    if (failure == null) {
                        transport.successfulRenewals.incrementAndGet();
                        result.complete(value);
                    } else {
                        onFailure(route, Futures.cause(failure));
                    }
                });
    }

    private void onFailure(Routes.Route route, RuntimeException error) {
        boolean isGarbled = Failures.visible(error) instanceof ProtocolException;
        if (isGarbled) {
            transport.routes().failOver(route);
        }
        boolean isLast = running.decrementAndGet() == 0;
        if (isLast || !(isGarbled || Failures.isOutage(error))) {
            result.completeExceptionally(error);
        }
    }
}
