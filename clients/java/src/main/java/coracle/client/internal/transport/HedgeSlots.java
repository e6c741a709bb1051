package coracle.client.internal.transport;

import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Scheduler;
import java.time.Duration;
import java.util.LinkedHashSet;
import java.util.Set;

/**
 * Limits how many renewals hedge at once, so that a client with many sessions does not multiply the load on a slow
 * cluster. The others wait in order while their first attempts continue. A renewal keeps its slot until its round ends,
 * so it can pass several silent nodes.
 */
final class HedgeSlots {
    private final Scheduler scheduler;
    private final Set<Runnable> waiting = new LinkedHashSet<>();
    private int free;

    HedgeSlots(Scheduler scheduler, int limit) {
        this.scheduler = scheduler;
        free = limit;
    }

    /** Runs {@code hedge} once it has a slot. {@code roundEnded} frees the slot, or ends the wait for it. */
    void acquire(Cancellation roundEnded, Runnable hedge) {
        boolean isGranted;
        synchronized (this) {
            isGranted = free > 0;
            if (isGranted) {
                free--;
            } else {
                waiting.add(hedge);
            }
        }
        roundEnded.onCancel(reason -> release(hedge));
        if (isGranted) {
            hedge.run();
        }
    }

    private synchronized void release(Runnable hedge) {
        if (waiting.remove(hedge)) {
            return;
        }
        if (waiting.isEmpty()) {
            free++;
        } else {
            Runnable next = waiting.iterator().next();
            waiting.remove(next);
            // A direct call would recurse through all waiters if their attempts fail at once.
            scheduler.after(Duration.ZERO, next);
        }
    }
}
