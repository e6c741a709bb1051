package coracle.client.internal.transport;

import coracle.client.internal.concurrent.Durations;
import java.time.Duration;

/** Gives each retry of a waiting request only the time that is left, so that a failover does not restart the wait. */
final class RetriedWait {
    /** A request without a wait has another meaning: it does not keep its position in the wait queue. */
    private static final Duration SHORTEST = Duration.ofMillis(1);

    private final long endNanos;

    private Duration current;
    private boolean isRetry;

    RetriedWait(Duration wait) {
        endNanos = System.nanoTime() + wait.toNanos();
        current = wait;
    }

    /** Returns the wait for the next attempt. */
    Duration next() {
        if (isRetry && !current.isZero()) {
            current = Durations.max(Duration.ofNanos(endNanos - System.nanoTime()), SHORTEST);
        }
        isRetry = true;
        return current;
    }
}
