package coracle.client.internal.transport;

import coracle.client.errors.Effect;
import coracle.client.generated.ErrorCode;
import coracle.client.internal.concurrent.Durations;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;

/** Gives each retry of a waiting request only the time that is left, so that a failover does not restart the wait. */
final class RetriedWait {
    /** A request without a wait has another meaning: it does not keep its position in the wait queue. */
    private static final Duration SHORTEST = Duration.ofMillis(1);

    private final long endNanos;
    /** The waits of the attempts that the cluster may have recorded under the call's idempotency key. */
    private final Deque<Duration> undecided = new ArrayDeque<>(0);

    private Duration current;
    private boolean isRetry;
    /** Is set once an older server has rejected the key because the wait differs. */
    private boolean isFixed;

    RetriedWait(Duration wait) {
        endNanos = System.nanoTime() + wait.toNanos();
        current = wait;
    }

    /** Returns the wait for the next attempt. */
    Duration next() {
        if (isRetry && !isFixed && !current.isZero()) {
            current = Durations.max(Duration.ofNanos(endNanos - System.nanoTime()), SHORTEST);
        }
        isRetry = true;
        return current;
    }

    /** Records a failed attempt. Returns whether to repeat an earlier one exactly instead. */
    boolean fallsBack(AttemptFailure failure) {
        if (!undecided.isEmpty() && Failures.hasCode(failure, ErrorCode.IDEMPOTENCY_KEY_REUSED)) {
            current = undecided.remove();
            isFixed = true;
            return true;
        }
        if (!isFixed && !current.isZero() && failure.effect() == Effect.UNKNOWN) {
            undecided.add(current);
        }
        return false;
    }
}
