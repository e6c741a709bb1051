package coracle.client.internal.transport;

import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Scheduler;
import java.time.Duration;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/** Tracks whether the node of one route still responds, for all its calls, waits and streams together. */
final class Liveness {
    /** How long a responsive node may send nothing on a stream that has not caught up yet. */
    static final Duration BUFFERED_PAUSE = Duration.ofMillis(2500);

    private final Scheduler scheduler;
    private final ProbeInterval interval;
    private final Function<Routes.Lease, CompletableFuture<Boolean>> judge;
    private final boolean isSingleUrl;
    private final Set<Exchange> open = new LinkedHashSet<>();
    private long busySinceNanos;
    private boolean isMonitored;
    private final long createdNanos = System.nanoTime();
    private volatile long heardNanos = createdNanos;
    private volatile boolean isBroken;

    /** {@code judge} returns whether the client has left the node. */
    Liveness(
            Scheduler scheduler,
            ProbeInterval interval,
            boolean isSingleUrl,
            Function<Routes.Lease, CompletableFuture<Boolean>> judge) {
        this.scheduler = scheduler;
        this.interval = interval;
        this.judge = judge;
        this.isSingleUrl = isSingleUrl;
    }

    void noteHeard() {
        heardNanos = System.nanoTime();
    }

    /** Records part of a body. Behind a single URL, it says nothing about the nodes that have the other requests. */
    synchronized void noteData() {
        if (!isSingleUrl || open.size() <= 1) {
            noteHeard();
        }
    }

    void noteBroken() {
        isBroken = wasHeardSince(createdNanos);
    }

    /** Whether a connection has broken after the address had responded. That is no reason to leave it. */
    boolean isBroken() {
        return isBroken;
    }

    boolean wasHeardSince(long nanos) {
        return heardNanos - nanos > 0;
    }

    /** Monitors the node until {@link #remove}, which must precede the release of the exchange's pool. */
    synchronized void add(Exchange exchange) {
        if (open.isEmpty()) {
            busySinceNanos = System.nanoTime();
        }
        open.add(exchange);
        if (!isMonitored) {
            isMonitored = true;
            scheduler.after(ProbeInterval.SHORTEST, this::monitor);
        }
    }

    synchronized void remove(Exchange exchange) {
        open.remove(exchange);
    }

    /** Fails {@code awaited}, which is data of a stream, if it stays pending while the node responds to other requests. */
    void detectBuffering(CompletableFuture<?> awaited) {
        long started = System.nanoTime();
        Runnable cancelTimer = scheduler.after(BUFFERED_PAUSE, () -> {
            if (wasHeardSince(started)) {
                awaited.completeExceptionally(new BufferedStreamException());
            }
        });
        awaited.whenComplete((value, error) -> cancelTimer.run());
    }

    private void monitor() {
        Routes.Lease suspect;
        synchronized (this) {
            isMonitored = !open.isEmpty();
            if (!isMonitored) {
                return;
            }

            long now = System.nanoTime();
            long quiet = Math.min(now - heardNanos, now - busySinceNanos);
            long left = interval.get().toNanos() - quiet;
            if (left > 0) {
                // The interval can shrink meanwhile.
                scheduler.after(Durations.min(Duration.ofNanos(left), ProbeInterval.SHORTEST), this::monitor);
                return;
            }

            // A new pool could reach another node behind a load balancer.
            suspect = open.iterator().next().lease();
            suspect.pool().acquire();
        }

        judge.apply(suspect).whenComplete((hasLeft, error) -> {
            if (error == null && hasLeft) {
                openExchanges().forEach(Exchange::abandon);
            }
            scheduler.after(error == null ? Duration.ZERO : ProbeInterval.SHORTEST, this::monitor);
        });
    }

    private synchronized List<Exchange> openExchanges() {
        return List.copyOf(open);
    }
}
