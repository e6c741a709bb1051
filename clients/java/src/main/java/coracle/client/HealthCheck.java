package coracle.client;

import coracle.client.internal.Arguments;
import coracle.client.internal.concurrent.Durations;
import java.time.Duration;
import java.util.concurrent.Callable;

/**
 * Decides the status of a registered instance; see {@link Service#check}. The instance is not picked until the first
 * success. After that, three consecutive failures make it critical, and two consecutive successes restore it.
 */
public final class HealthCheck {
    final Callable<Health> probe;
    final Duration interval;
    final Duration timeout;

    private HealthCheck(Callable<Health> probe, Duration interval, Duration timeout) {
        this.probe = probe;
        this.interval = interval;
        this.timeout = timeout;
    }

    /** Creates a check that calls {@code probe} on a client thread, one call at a time. An exception is a failure. */
    public static HealthCheck of(Callable<Health> probe) {
        return new HealthCheck(Arguments.required("the probe", probe), Duration.ofSeconds(5), Duration.ofSeconds(2));
    }

    /** Sets the pause between probes, 5 s by default. A starting instance is probed more often. */
    public HealthCheck interval(Duration duration) {
        return new HealthCheck(probe, Durations.positive("the interval", duration), timeout);
    }

    /** Sets the time after which a probe is interrupted and counts as a failure, 2 s by default. */
    public HealthCheck timeout(Duration duration) {
        return new HealthCheck(probe, interval, Durations.positive("the timeout", duration));
    }
}
