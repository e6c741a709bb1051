package coracle.client.internal.concurrent;

import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;

/** Exponential backoff with full jitter. The upper bound of a pause grows from 50 ms to 5 s. */
public final class Backoff {
    private static final long FIRST_MILLIS = 50;
    private static final long LAST_MILLIS = 5000;

    private long bound = FIRST_MILLIS;

    public synchronized Duration next() {
        long millis = ThreadLocalRandom.current().nextLong(bound + 1);
        bound = Math.min(bound * 2, LAST_MILLIS);
        return Duration.ofMillis(millis);
    }

    public synchronized void reset() {
        bound = FIRST_MILLIS;
    }
}
