package coracle.client.internal.transport;

import coracle.client.errors.ClosedException;
import coracle.client.errors.Effect;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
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
    record Lease(Route route, ConnectionPool pool, long responses) {}

    /** How long an endpoint may respond to nothing after a request that its caller abandoned. */
    private static final Duration SILENCE_LIMIT = Duration.ofSeconds(1);

    private final List<String> endpoints;
    private final Supplier<ConnectionPool> newPool;
    /** Renewals have their own pool, so that a large response to another call cannot delay them. */
    private final Map<Boolean, ConnectionPool> poolsByIsRenewal = new HashMap<>();

    private long generation;
    private long responses;
    /** When the response to the first abandoned request was due, unless there has been any response since. */
    private @Nullable Long silentSinceNanos;

    private boolean isClosed;

    Routes(List<String> endpoints, Supplier<ConnectionPool> newPool) {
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
        return new Route(endpoints.get((int) (generation % endpoints.size())), generation);
    }

    synchronized Lease lease(boolean isRenewal) {
        if (isClosed) {
            throw new ClosedException("the client is closed", Effect.NONE);
        }
        Route route = current();
        ConnectionPool pool = poolsByIsRenewal.computeIfAbsent(isRenewal, ignored -> newPool.get());
        pool.acquire();
        return new Lease(route, pool, responses);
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

    private void advance() {
        generation++;
        silentSinceNanos = null;
        retire(ConnectionPool::hasConnected);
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
