package coracle.client.internal.transport;

import coracle.client.errors.ClosedException;
import coracle.client.errors.Effect;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.concurrent.Scheduler;
import java.time.Duration;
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
     * @param address the position of the address among those of the host name
     */
    record Lease(Route route, ConnectionPool pool, Liveness liveness, long responses, long address) {}

    /** Renewals have their own pool, so that a large response to another call cannot delay them. */
    private record PoolKey(String endpoint, boolean isRenewal) {}

    /** How long an endpoint may respond to nothing after a request that its caller abandoned. */
    private static final Duration SILENCE_LIMIT = Duration.ofSeconds(1);

    /** How long failovers skip the endpoint of a silent node. */
    private static final Duration AVOID_SILENT = Duration.ofSeconds(5);

    private final List<String> endpoints;
    private final Supplier<Liveness> newLiveness;
    private final Map<String, Long> judgedSilentNanos = new HashMap<>();
    private final Function<String, ConnectionPool> newPool;
    private final Map<PoolKey, ConnectionPool> sharedPools = new HashMap<>();

    private final ProvenConnections proven;

    private long generation;
    private long address;
    private int misconfigured;
    private Liveness liveness;
    private long responses;
    /** When the response to the first abandoned request was due, unless there has been any response since. */
    private @Nullable Long silentSinceNanos;

    private boolean isClosed;

    Routes(
            Scheduler timers,
            List<String> endpoints,
            Function<String, ConnectionPool> newPool,
            Supplier<Liveness> newLiveness) {
        this.newLiveness = newLiveness;
        liveness = newLiveness.get();
        this.endpoints = endpoints;
        this.newPool = newPool;
        proven = new ProvenConnections(timers, () -> newPool.apply(endpoints.getFirst()));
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
        var key = new PoolKey(route.endpoint(), isRenewal);
        ConnectionPool pool = sharedPools.computeIfAbsent(key, _ -> newPool.apply(route.endpoint()));
        pool.acquire();
        return new Lease(route, pool, liveness, responses, address);
    }

    /** Leases a new connection to a later endpoint. A single URL is its own alternative, as it may be a load balancer. */
    Lease leaseAlternative(Lease suspect, int steps) {
        long number = suspect.route().generation() + steps;
        long position = size() == 1 ? suspect.address() + steps : number / size();
        Route route = routeAt(number);

        ConnectionPool pool = newPool.apply(route.endpoint());
        pool.acquire();
        pool.retire();
        return new Lease(route, pool, newLiveness.get(), 0, position);
    }

    ProvenConnections proven() {
        return proven;
    }

    /** Leases a new connection that may become a proven one. It skips that many addresses. */
    synchronized Lease leaseOwn(Lease attempt, int skipped) {
        return new Lease(attempt.route(), proven.acquirePool(), attempt.liveness(), 0, address + skipped);
    }

    synchronized void preferAddress(long position) {
        address = position;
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
    public void failOver(Route failed) {
        failOver(failed, false);
    }

    synchronized void failOver(Route failed, boolean isMisconfigured) {
        if (failed.generation() == generation) {
            int inARow = isMisconfigured ? misconfigured + 1 : 0;
            advance();
            misconfigured = inARow;
        }
    }

    /** Returns how many routes in a row before the current one were left because they are misconfigured. */
    synchronized int misconfigured() {
        return misconfigured;
    }

    /** Avoids the endpoint of a silent node, and moves to {@code responsive} unless the client has moved already. */
    synchronized void leaveSilent(Route silent, String responsive) {
        judgedSilentNanos.put(silent.endpoint(), System.nanoTime());
        if (silent.generation() == generation) {
            advanceTo(responsive::equals);
        }
    }

    /** Moves back to the endpoint of an earlier route, which has turned out to respond first. */
    synchronized void returnTo(Route earlier) {
        if (!routeAt(generation).endpoint().equals(earlier.endpoint())) {
            advanceTo(earlier.endpoint()::equals);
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
        // Each visit of a URL takes its next address.
        address = size() > 1 ? generation / size() : address + (liveness.isBroken() ? 0 : 1);
        misconfigured = 0;
        liveness = newLiveness.get();
        silentSinceNanos = null;
        retireShared(ConnectionPool::hasConnected);
    }

    private Duration sinceSilent(String endpoint) {
        Long judged = judgedSilentNanos.get(endpoint);
        return judged == null ? Moment.FOREVER : Duration.ofNanos(System.nanoTime() - judged);
    }

    synchronized void close() {
        isClosed = true;
        proven.close();
        retireShared(pool -> true);
    }

    /** Makes later requests use new connections instead of these pools. */
    synchronized void retire(Predicate<ConnectionPool> which) {
        proven.retire(which);
        retireShared(which);
    }

    private void retireShared(Predicate<ConnectionPool> which) {
        var retired = sharedPools.values().stream().filter(which).toList();
        sharedPools.values().removeAll(retired);
        retired.forEach(ConnectionPool::retire);
    }
}
