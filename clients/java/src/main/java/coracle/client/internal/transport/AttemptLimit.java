package coracle.client.internal.transport;

import coracle.client.internal.concurrent.Cancellation;
import java.time.Duration;
import java.util.function.Supplier;

/**
 * How long an attempt may take.
 *
 * @param extension returns how much longer a large response may take if it keeps arriving
 * @param stopping leaves the attempt only {@link #HURRIED} once it is cancelled
 */
record AttemptLimit(Duration timeout, Supplier<Duration> extension, Cancellation stopping) {
    /** Leaves time to repeat an attempt before a worker has stopped or the client has closed. */
    static final Duration HURRIED = Duration.ofSeconds(2);

    static AttemptLimit fixed(Duration timeout) {
        return new AttemptLimit(timeout, () -> Duration.ZERO, new Cancellation());
    }
}
