package coracle.client.internal.transport;

import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Scheduler;
import java.time.Duration;
import java.util.LinkedHashSet;
import java.util.Set;

/** Limits how many rounds of renewals do something at once. The others wait in order. A round keeps its slot until it ends. */
final class RenewalSlots {
    private final Scheduler scheduler;
    private final Set<Runnable> waiting = new LinkedHashSet<>();
    private int free;

    RenewalSlots(Scheduler scheduler, int limit) {
        this.scheduler = scheduler;
        free = limit;
    }

    /** Runs {@code task} once it has a slot. {@code roundEnded} frees the slot, or ends the wait for it. */
    void acquire(Cancellation roundEnded, Runnable task) {
        boolean isGranted;
        synchronized (this) {
            isGranted = free > 0;
            if (isGranted) {
                free--;
            } else {
                waiting.add(task);
            }
        }
        roundEnded.onCancel(reason -> release(task));
        if (isGranted) {
            task.run();
        }
    }

    private synchronized void release(Runnable task) {
        if (waiting.remove(task)) {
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
