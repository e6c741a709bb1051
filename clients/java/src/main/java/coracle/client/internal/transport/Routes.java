package coracle.client.internal.transport;

import coracle.client.errors.ClosedException;
import coracle.client.errors.Effect;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Predicate;
import java.util.function.Supplier;

/** Tracks the endpoint in use. A failover moves to the next endpoint and to new connections. */
public final class Routes {
    /** An endpoint during one period of use. Many failures in the same period cause only one failover. */
    public record Route(String endpoint, long generation) {}

    /** A route, and the pool on which the caller has to release one exchange. */
    record Lease(Route route, ConnectionPool pool) {}

    private final List<String> endpoints;
    private final Supplier<ConnectionPool> newPool;
    /** Renewals have their own pool, so that a large response to another call cannot delay them. */
    private final Map<Boolean, ConnectionPool> poolsByIsRenewal = new HashMap<>();

    private long generation;
    private boolean isClosed;

    Routes(List<String> endpoints, Supplier<ConnectionPool> newPool) {
        this.endpoints = endpoints;
        this.newPool = newPool;
    }

    int size() {
        return endpoints.size();
    }

    synchronized Route current() {
        return new Route(endpoints.get((int) (generation % endpoints.size())), generation);
    }

    synchronized Lease lease(boolean isRenewal) {
        if (isClosed) {
            throw new ClosedException("the client is closed", Effect.NONE);
        }
        ConnectionPool pool = poolsByIsRenewal.computeIfAbsent(isRenewal, ignored -> newPool.get());
        pool.acquire();
        return new Lease(current(), pool);
    }

    /** Leaves {@code failed}, unless that has already happened. */
    public synchronized void failOver(Route failed) {
        if (failed.generation() == generation) {
            generation++;
            retire(ConnectionPool::hasConnected);
        }
    }

    synchronized void close() {
        isClosed = true;
        retire(pool -> true);
    }

    private void retire(Predicate<ConnectionPool> which) {
        var retired = poolsByIsRenewal.values().stream().filter(which).toList();
        poolsByIsRenewal.values().removeAll(retired);
        retired.forEach(ConnectionPool::retire);
    }
}
