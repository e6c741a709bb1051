package coracle.client.internal.transport;

import coracle.client.errors.ClosedException;
import coracle.client.errors.Effect;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Moment;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** Tracks the endpoint in use. A failover moves to the next endpoint and to new connections. */
public final class Routes {
    /** An endpoint during one period of use. Many failures in the same period cause only one failover. */
    public record Route(String endpoint, long generation) {}

    /**
     * A route, and the pool on which the caller has to release one exchange.
     *
     * @param responses the number of responses before this exchange
     */
    record Lease(Route route, ConnectionPool pool, Liveness liveness, long responses) {}

    /** How long an endpoint may respond to nothing after a request that its caller abandoned. */
    private static final Duration SILENCE_LIMIT = Duration.ofSeconds(1);

    /** How long failovers skip the endpoint of a silent node. */
    private static final Duration AVOID_SILENT = Duration.ofSeconds(5);

    /** The least time between two verdicts on a single URL. A load balancer can keep sending probes to a frozen node. */
    private static final Duration RECONNECT_INTERVAL = Duration.ofSeconds(30);

    private final List<String> endpoints;
    private final Function<Duration, Liveness> newLiveness;
    private final Map<String, Long> judgedSilentNanos = new HashMap<>();
    private final Supplier<ConnectionPool> newPool;
    /** Renewals have their own pool, so that a large response to another call cannot delay them. */
    private final Map<Boolean, ConnectionPool> poolsByIsRenewal = new HashMap<>();

    private long generation;
    private Liveness liveness;
    private long responses;
    /** When the response to the first abandoned request was due, unless there has been any response since. */
    private @Nullable Long silentSinceNanos;

    private boolean isClosed;

    /** {@code newLiveness} takes the time for which a route's node is not probed. */
    Routes(List<String> endpoints, Supplier<ConnectionPool> newPool, Function<Duration, Liveness> newLiveness) {
        this.newLiveness = newLiveness;
        liveness = newLiveness.apply(Duration.ZERO);
        this.endpoints = endpoints;
        this.newPool = newPool;
    }

    int size() {
        return endpoints.size();
    }

    /** Returns the route for the next request. */
    synchronized Route current() {
        if (silentSinceNanos != null && System.nanoTime() - silentSinceNanos >= SILENCE_LIMIT.toNanos()) {
            advance();
        }
        return routeAt(generation);
    }

    private Route routeAt(long number) {
        return new Route(endpoints.get((int) (number % endpoints.size())), number);
    }

    synchronized Lease lease(boolean isRenewal) {
        if (isClosed) {
            throw new ClosedException("the client is closed", Effect.NONE);
        }
        Route route = current();
        ConnectionPool pool = poolsByIsRenewal.computeIfAbsent(isRenewal, ignored -> newPool.get());
        pool.acquire();
        return new Lease(route, pool, liveness, responses);
    }

    /** Leases new connections to all other endpoints. A single URL is its own alternative, as it may be a load balancer. */
    List<Lease> leaseAlternatives(Route suspect) {
        ConnectionPool pool = newPool.get();
        var leases = new ArrayList<Lease>();
        for (int step = 1; step <= Math.max(endpoints.size() - 1, 1); step++) {
            pool.acquire();
            leases.add(new Lease(routeAt(suspect.generation() + step), pool, newLiveness.apply(Duration.ZERO), 0));
        }
        pool.retire();
        return leases;
    }

    synchronized void noteResponse(Route route) {
        if (route.generation() == generation) {
            responses++;
            silentSinceNanos = null;
        }
    }

    /** Counts a request against its endpoint, because a caller with a short deadline never sees an attempt time out. */
    synchronized void noteAbandoned(Lease lease, long dueNanos) {
        boolean isSilent = lease.route().generation() == generation && lease.responses() == responses;
        if (isSilent && silentSinceNanos == null && System.nanoTime() - dueNanos > 0) {
            silentSinceNanos = dueNanos;
        }
    }

    /** Leaves {@code failed}, unless that has already happened. */
    public synchronized void failOver(Route failed) {
        if (failed.generation() == generation) {
            advance();
        }
    }

    /** Avoids the endpoint of a silent node, and moves to {@code responsive} unless the client has moved already. */
    synchronized void leaveSilent(Route silent, String responsive) {
        judgedSilentNanos.put(silent.endpoint(), System.nanoTime());
        if (silent.generation() == generation) {
            advanceTo(responsive::equals);
        }
    }

    private void advance() {
        // While the others elect a leader, their errors must not lead back to the frozen one.
        advanceTo(endpoint -> sinceSilent(endpoint).compareTo(AVOID_SILENT) >= 0);
    }

    /** Moves to the next suitable endpoint, or else to new connections to the current one. */
    private void advanceTo(Predicate<String> isSuitable) {
        long fullCircle = generation + endpoints.size();
        do {
            generation++;
        } while (generation < fullCircle && !isSuitable.test(routeAt(generation).endpoint()));
        Duration trust =
                endpoints.size() == 1 ? RECONNECT_INTERVAL.minus(sinceSilent(endpoints.get(0))) : Duration.ZERO;
        liveness = newLiveness.apply(Durations.max(trust, Duration.ZERO));
        silentSinceNanos = null;
        retire(ConnectionPool::hasConnected);
    }

    private Duration sinceSilent(String endpoint) {
        Long judged = judgedSilentNanos.get(endpoint);
        return judged == null ? Moment.FOREVER : Duration.ofNanos(System.nanoTime() - judged);
    }

    synchronized void close() {
        isClosed = true;
        retire(pool -> true);
    }

    /** Makes later requests use new connections instead of these pools. */
    synchronized void retire(Predicate<ConnectionPool> which) {
        var retired = poolsByIsRenewal.values().stream().filter(which).toList();
        poolsByIsRenewal.values().removeAll(retired);
        retired.forEach(ConnectionPool::retire);
    }
}
