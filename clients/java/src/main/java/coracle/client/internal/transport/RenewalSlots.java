package coracle.client.internal.transport;

import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.concurrent.Scheduler;
import java.time.Duration;
import java.util.Comparator;
import java.util.NavigableSet;
import java.util.TreeSet;

/**
 * Limits how many rounds of renewals do something at once. A round keeps its slot until it ends.
 *
 * <p>Of the waiting rounds, the earliest deadline goes first, so that a short TTL does not run out behind long ones.
 */
final class RenewalSlots {
    /** The deadline counts from {@code originNanos}. */
    private record Waiter(Duration deadline, long arrival, Runnable task) {}

    private final Scheduler scheduler;
    private final long originNanos = System.nanoTime();
    private final NavigableSet<Waiter> waiting =
            new TreeSet<>(Comparator.comparing(Waiter::deadline).thenComparingLong(Waiter::arrival));
    private long arrivals;
    private int free;

    RenewalSlots(Scheduler scheduler, int limit) {
        this.scheduler = scheduler;
        free = limit;
    }

    /** Runs {@code task} once it has a slot. {@code roundEnded} frees the slot, or ends the wait for it. */
    void acquire(Moment deadline, Cancellation roundEnded, Runnable task) {
        Waiter waiter;
        boolean isGranted;
        synchronized (this) {
            waiter = new Waiter(Duration.ofNanos(deadline.nanos() - originNanos), arrivals++, task);
            isGranted = free > 0;
            if (isGranted) {
                free--;
            } else {
                waiting.add(waiter);
            }
        }
        roundEnded.onCancel(reason -> release(waiter));
        if (isGranted) {
            task.run();
        }
    }

    private synchronized void release(Waiter waiter) {
        if (waiting.remove(waiter)) {
            return;
        }
        Waiter next = waiting.pollFirst();
        if (next == null) {
            free++;
        } else {
            // A direct call would recurse through all waiters if their attempts fail at once.
            scheduler.after(Duration.ZERO, next.task());
        }
    }
}
