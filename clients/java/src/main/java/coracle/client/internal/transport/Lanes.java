package coracle.client.internal.transport;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.Deque;
import java.util.List;
import java.util.function.Predicate;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * Pools that one attempt uses at a time, so that its request gets the connection that its probe has left idle. The lock
 * of {@link Routes} guards them.
 */
final class Lanes {
    /** Each lane has a thread, so further attempts share them. */
    private static final int MAX_LANES = 32;

    /**
     * How long a successful renewal replaces the check for the next one on its connection. Otherwise the limit of checks
     * would limit a client to 32 renewals per round trip.
     */
    private static final Duration RENEWAL_PROOF = Duration.ofSeconds(1);

    /** A connection that a successful renewal has left idle. A shared lane can have several. */
    private record Renewed(Dispatcher.Target target, long endedNanos) {}

    private final Supplier<ConnectionPool> newPool;
    private final List<ConnectionPool> pools = new ArrayList<>();
    private final Deque<Renewed> renewed = new ArrayDeque<>();

    Lanes(Supplier<ConnectionPool> newPool) {
        this.newPool = newPool;
    }

    /** Acquires a lane to check. */
    ConnectionPool acquire() {
        ConnectionPool lane = pools.stream()
                .min(Comparator.comparingInt(ConnectionPool::exchanges))
                .orElse(null);
        if (lane == null || (lane.exchanges() > 0 && pools.size() < MAX_LANES)) {
            lane = newPool.get();
            pools.add(lane);
        }

        lane.acquire();
        return lane;
    }

    void noteRenewed(Dispatcher.Target target) {
        if (pools.contains(target.pool())) {
            renewed.addLast(new Renewed(target, System.nanoTime()));
        }
    }

    /** Acquires a lane on which a renewal has just succeeded, or returns null. */
    Dispatcher.@Nullable Target acquireRenewed() {
        Renewed last = renewed.pollLast();
        if (last == null || System.nanoTime() - last.endedNanos() > RENEWAL_PROOF.toNanos()) {
            renewed.clear();
            return null;
        }

        last.target().pool().acquire();
        return last.target();
    }

    void retire(Predicate<ConnectionPool> which) {
        List<ConnectionPool> retired = pools.stream().filter(which).toList();
        pools.removeAll(retired);
        renewed.removeIf(idle -> retired.contains(idle.target().pool()));
        retired.forEach(ConnectionPool::retire);
    }
}
