package coracle.client.internal.transport;

import coracle.client.internal.concurrent.Durations;
import java.time.Duration;

/**
 * How long a node with open exchanges may be quiet before it is probed, and how long that probe may take before the other
 * nodes are probed too. Probing sooner than a slow cluster responds would only add to its load.
 */
final class ProbeInterval {
    static final Duration SHORTEST = Duration.ofSeconds(1);

    private volatile Duration current = SHORTEST;

    Duration get() {
        return current;
    }

    /** Records how long a probe or a renewal took. */
    void noteResponse(Duration took) {
        current = Durations.max(SHORTEST, took.multipliedBy(2));
    }
}
