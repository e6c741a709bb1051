package coracle.client.internal.concurrent;

import coracle.client.internal.Engine;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** Runs a step repeatedly, one at a time, until it is cancelled. Each step returns when the next one is due, if any is. */
public final class Recurring {
    private static final Duration AFTER_FAILURE = Duration.ofSeconds(1);

    private final Scheduler scheduler;
    private final Cancellation stop;
    private final Supplier<CompletableFuture<@Nullable Moment>> step;
    private Runnable cancelTimer = () -> {};
    private @Nullable Moment due;
    private boolean isRunning;

    /** Creates the loop, which is idle until {@link #runBy} is called. */
    public Recurring(Scheduler scheduler, Cancellation stop, Supplier<CompletableFuture<@Nullable Moment>> step) {
        this.scheduler = scheduler;
        this.stop = stop;
        this.step = step;
        stop.onCancel(reason -> clearTimer());
    }

    /** Makes the next step start no later than {@code moment}, or when the running step has ended. */
    public synchronized void runBy(Moment moment) {
        Moment earliest = due == null || moment.remaining().compareTo(due.remaining()) < 0 ? moment : due;
        clearTimer();
        due = earliest;
        if (!isRunning && !stop.isCancelled()) {
            cancelTimer = scheduler.at(earliest, this::run);
        }
    }

    private synchronized void clearTimer() {
        cancelTimer.run();
        due = null;
    }

    private void run() {
        synchronized (this) {
            if (isRunning || stop.isCancelled()) {
                return;
            }
            isRunning = true;
            clearTimer();
        }
        Futures.attempt(step).whenComplete((next, error) -> {
            if (error != null && !stop.isCancelled()) {
                Engine.LOG.log(Level.WARNING, "a background task has failed, and is repeated", error);
            }
            synchronized (this) {
                isRunning = false;
                Moment wanted = error == null ? next : scheduler.now().plus(AFTER_FAILURE);
                if (wanted != null || due != null) {
                    runBy(wanted != null ? wanted : due);
                }
            }
        });
    }
}
