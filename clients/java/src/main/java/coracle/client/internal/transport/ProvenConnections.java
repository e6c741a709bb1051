package coracle.client.internal.transport;

import coracle.client.internal.concurrent.Scheduler;
import coracle.client.internal.transport.Dispatcher.Target;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.Deque;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Predicate;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * The connections to a single URL that have responded since a node behind it fell silent. They outlast a failover.
 *
 * <p>The JDK hides connections, so each has a pool of its own, and counts there as one exchange until it is dropped.
 */
final class ProvenConnections {
    /** Each pool has a thread, so further connections share them. */
    private static final int MAX_POOLS = 128;

    private static final Duration PROOF_LIFETIME = Duration.ofSeconds(8);

    private record Idle(Target target, long sinceNanos) {}

    private final Scheduler scheduler;
    private final Supplier<ConnectionPool> newPool;
    private final List<ConnectionPool> pools = new ArrayList<>();
    private final Deque<Idle> idle = new ArrayDeque<>();
    private final Deque<CompletableFuture<Optional<Target>>> waiting = new ArrayDeque<>();
    private long proofs;
    private boolean isFutile;
    private boolean isClosed;

    ProvenConnections(Scheduler scheduler, Supplier<ConnectionPool> newPool) {
        this.scheduler = scheduler;
        this.newPool = newPool;
    }

    /** Acquires a pool for a new connection. It closes with its last exchange. */
    synchronized ConnectionPool acquirePool() {
        pools.removeIf(pool -> pool.exchanges() == 0);
        if (pools.size() >= MAX_POOLS) {
            var shared = Collections.min(pools, Comparator.comparingInt(ConnectionPool::exchanges));
            shared.acquire();
            return shared;
        }

        ConnectionPool pool = newPool.get();
        pool.acquire();
        pool.retire();
        pools.add(pool);
        return pool;
    }

    synchronized Optional<Target> take() {
        return Optional.ofNullable(idle.pollFirst()).map(Idle::target);
    }

    /** Returns the first connection from any source. The caller stops waiting by completing the result. */
    synchronized CompletableFuture<Optional<Target>> await() {
        if (!idle.isEmpty()) {
            return CompletableFuture.completedFuture(take());
        }
        waiting.addLast(new CompletableFuture<>());
        return waiting.getLast();
    }

    synchronized long proofs() {
        return proofs;
    }

    synchronized void noteProbeEnded(long proofsAtItsStart) {
        isFutile |= proofs == proofsAtItsStart;
    }

    /** Returns whether nothing has been proven since a failed probe began. */
    synchronized boolean isFutile() {
        return isFutile;
    }

    void offer(Target proven) {
        var first = waiterOrIdle(proven);
        while (first != null && !first.complete(Optional.of(proven))) {
            first = waiterOrIdle(proven);
        }
    }

    private synchronized @Nullable CompletableFuture<Optional<Target>> waiterOrIdle(Target proven) {
        proofs++;
        isFutile = false;
        if (isClosed) {
            proven.pool().release();
            return null;
        }
        if (waiting.isEmpty()) {
            var entry = new Idle(proven, System.nanoTime());
            idle.addLast(entry);
            scheduler.after(PROOF_LIFETIME, () -> expire(entry));
        }
        return waiting.pollFirst();
    }

    private synchronized void expire(Idle entry) {
        if (idle.remove(entry)) {
            entry.target().pool().release();
        }
    }

    /** Releases a connection without proof. Its pool could reuse it, and so gets no further ones. */
    synchronized void drop(Target unproven) {
        pools.remove(unproven.pool());
        unproven.pool().release();
    }

    synchronized void retire(Predicate<ConnectionPool> which) {
        isFutile = false;
        pools.removeIf(which);
        List.copyOf(idle).stream().filter(it -> which.test(it.target().pool())).forEach(this::expire);
    }

    synchronized void close() {
        isClosed = true;
        retire(pool -> true);
    }
}
