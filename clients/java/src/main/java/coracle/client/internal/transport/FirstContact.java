package coracle.client.internal.transport;

import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Scheduler;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;

/** Warns once about URLs that may be wrong, because a call would otherwise be silent for its whole timeout. */
final class FirstContact {
    private static final Duration LIMIT = Duration.ofSeconds(2);

    private final Scheduler scheduler;
    private final List<String> endpoints;
    private final AtomicBoolean isExpected = new AtomicBoolean();
    private volatile boolean hasHappened;

    FirstContact(Scheduler scheduler, List<String> endpoints) {
        this.scheduler = scheduler;
        this.endpoints = endpoints;
    }

    /** Notes that a node should respond soon. */
    void expect() {
        if (!hasHappened && isExpected.compareAndSet(false, true)) {
            scheduler.after(LIMIT, () -> {
                if (!hasHappened) {
                    Engine.LOG.log(
                            Level.WARNING,
                            "no node at " + endpoints + " has responded yet; check CORACLE_URL or Config.url");
                }
            });
        }
    }

    void noteResponse(int status) {
        // These statuses can come from a proxy that reaches no node.
        if (status < 502 || status > 504) {
            hasHappened = true;
        }
    }
}
