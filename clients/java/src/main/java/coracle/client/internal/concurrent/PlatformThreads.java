package coracle.client.internal.concurrent;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Executor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * Keeps the application's virtual threads away from the locks that renewals and timers need.
 *
 * <p>A released lock wakes only its next waiter. If that is a virtual thread and all carriers are busy, the platform
 * threads behind it wait too. So each public method that takes such a lock runs through this class, before it takes any.
 */
public final class PlatformThreads {
    /** A pool has locks too, so this is not a {@link Scheduler}'s. */
    private static final Executor POOL = new BurstExecutor(new ThreadPoolExecutor(
            0,
            Integer.MAX_VALUE,
            1,
            TimeUnit.SECONDS,
            new SynchronousQueue<>(),
            task -> new PoolThread(task, "coracle-caller")));

    private PlatformThreads() {}

    /** Runs a short action on a platform thread, which is the current one if possible, and waits for it. */
    public static <T extends @Nullable Object> T call(Supplier<T> action) {
        if (!Thread.currentThread().isVirtual()) {
            return action.get();
        }

        try {
            return CompletableFuture.supplyAsync(action, POOL).join();
        } catch (CompletionException failure) {
            if (failure.getCause() instanceof Error error) {
                throw error;
            }
            throw Futures.cause(failure);
        }
    }

    public static void run(Runnable action) {
        PlatformThreads.<@Nullable Void>call(() -> {
            action.run();
            return null;
        });
    }
}
