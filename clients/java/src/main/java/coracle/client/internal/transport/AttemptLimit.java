package coracle.client.internal.transport;

import java.time.Duration;
import java.util.function.Supplier;

/**
 * How long an attempt may take.
 *
 * @param extension returns how much longer a large response may take if it keeps arriving
 */
record AttemptLimit(Duration timeout, Supplier<Duration> extension) {
    static AttemptLimit fixed(Duration timeout) {
        return new AttemptLimit(timeout, () -> Duration.ZERO);
    }
}
