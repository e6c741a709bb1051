package coracle.client.internal.transport;

import coracle.client.errors.ProtocolException;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Scheduler;
import java.time.Duration;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * Sends renewals. While an attempt has no response, another starts on the next node.
 *
 * <p>A silent node cannot be told from a slow one. Waiting for it would use up the TTL, and aborting attempts early
 * would never succeed on a cluster that is slow everywhere. So earlier attempts continue, and the first success wins.
 */
public final class Hedger {
    /** The pause before a hedge while the cluster responds quickly. */
    private static final Duration USUAL_DELAY = Duration.ofSeconds(1);

    /** Limits a renewal with all its hedges, whose growing pauses would delay other renewals. */
    private static final Duration TIMEOUT = Duration.ofSeconds(15);

    /** How often to check whether a hedge is due, because what waits for the renewal can change. */
    private static final Duration CHECK_INTERVAL = Duration.ofMillis(50);

    /** Stops the attempts that lost. It is shared, because every round ends with it. */
    private static final CancellationException ROUND_ENDED = new CancellationException("the renewal has ended");

    private final Transport transport;
    private final Scheduler scheduler;
    private volatile Duration lastResponse = Duration.ZERO;

    public Hedger(Transport transport, Scheduler scheduler) {
        this.transport = transport;
        this.scheduler = scheduler;
    }

    /**
     * Makes one round of attempts to renew something that lasts for {@code ttl}. It usually fails with an {@link
     * AttemptFailure}, and leaves the pause before the next round to the caller.
     *
     * @param validity returns the least validity that anything which waits for the renewal has left
     */
    public <T> CompletableFuture<T> send(
            Call call,
            Duration ttl,
            Supplier<Duration> validity,
            Cancellation cancellation,
            Function<Response, T> reader) {
        var round = new Round<>(call.unkeyed(), ttl, validity, reader);
        var ended = cancellation.bind(round.result).whenComplete((value, error) -> round.losers.cancel(ROUND_ENDED));
        round.start();
        return ended;
    }

    /** Hedging sooner than a slow cluster responds would only add to its load, unless the validity is running out. */
    private Duration delay(Duration ttl, int open, Duration validity) {
        Duration usual = Durations.min(USUAL_DELAY, ttl.dividedBy(12));
        // While a member is silent, a proxy may choose it for any request.
        int doublings = transport.needsProof() ? 0 : Math.clamp(open - 1L, 0, 8);
        Duration delay = Durations.max(usual, lastResponse.multipliedBy(2)).multipliedBy(1L << doublings);
        return validity.isPositive() ? Durations.max(usual, Durations.min(delay, validity)) : delay;
    }

    /** The attempts of one renewal. */
    private final class Round<T> {
        private final Call call;
        private final Duration ttl;
        private final Supplier<Duration> validity;
        private final Function<Response, T> reader;
        private final long endNanos;
        private final CompletableFuture<T> result = new CompletableFuture<>();
        private final Cancellation losers = new Cancellation();
        private final AtomicBoolean mayReauthenticate = new AtomicBoolean(true);
        private final AtomicInteger open = new AtomicInteger();

        Round(Call call, Duration ttl, Supplier<Duration> validity, Function<Response, T> reader) {
            this.call = call;
            this.ttl = ttl;
            this.validity = validity;
            this.reader = reader;
            endNanos = System.nanoTime() + Durations.min(ttl, TIMEOUT).toNanos();
        }

        void start() {
            Routes.Route route = transport.routes().current();
            long sentNanos = System.nanoTime();
            Duration left = Duration.ofNanos(Math.max(0, endNanos - sentNanos));

            open.incrementAndGet();
            hedgeWhenDue(route, sentNanos);

            Futures.attempt(() -> transport.attempt(
                            call, Transport.Kind.RENEWAL, AttemptLimit.fixed(left), losers, mayReauthenticate))
                    .thenAccept(response -> succeed(response, Duration.ofNanos(System.nanoTime() - sentNanos)))
                    .exceptionally(failure -> {
                        fail(route, Futures.cause(failure));
                        return null;
                    });
        }

        private void hedgeWhenDue(Routes.Route route, long sentNanos) {
            scheduler.sleep(CHECK_INTERVAL, losers).thenRun(() -> {
                long now = System.nanoTime();
                if (now - sentNanos < delay(ttl, open.get(), validity.get()).toNanos()) {
                    hedgeWhenDue(route, sentNanos);
                } else if (now - endNanos < 0) {
                    transport.routes().failOver(route);
                    start();
                }
            });
        }

        private void succeed(Response response, Duration took) {
            T value = reader.apply(response);
            lastResponse = took;
            transport.probeInterval().noteResponse(took);
            if (open.get() > 1) {
                transport.routes().returnTo(response.route());
            }
            result.complete(value);
        }

        private void fail(Routes.Route route, RuntimeException error) {
            boolean isGarbled = Failures.visible(error) instanceof ProtocolException;
            if (isGarbled) {
                transport.routes().failOver(route);
            }
            boolean isLast = open.decrementAndGet() == 0;
            if (isLast || !(isGarbled || Failures.isOutage(error))) {
                result.completeExceptionally(error);
            }
        }
    }
}
