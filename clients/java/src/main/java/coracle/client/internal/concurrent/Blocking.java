package coracle.client.internal.concurrent;

import coracle.client.errors.CoracleException;
import coracle.client.errors.Effect;
import coracle.client.errors.InterruptedCallException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.function.Supplier;

/** Turns asynchronous calls into blocking ones. */
public final class Blocking {
    private Blocking() {}

    /** Starts a call and waits for it. An interrupt cancels the call. */
    public static <T> T await(Supplier<CompletableFuture<T>> call) {
        if (Thread.currentThread().isInterrupted()) {
            throw new InterruptedCallException(Effect.NONE);
        }

        CompletableFuture<T> future = call.get();
        if (future instanceof CallFuture<T> own) {
            own.expectNoCallbacks();
        }

        try {
            return future.get();
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
            // If the result won the race, return it: it may be a lock that the caller has to release.
            if (future.cancel(true)) {
                throw new InterruptedCallException(
                        future instanceof CallFuture<T> own ? own.cancelledEffect() : Effect.UNKNOWN);
            }
            return join(future);
        } catch (ExecutionException failure) {
            return join(future);
        }
    }

    /** Waits despite any interrupt. */
    public static <T> T join(CompletableFuture<T> future) {
        try {
            return future.join();
        } catch (CompletionException failure) {
            RuntimeException error = Futures.cause(failure);
            if (error instanceof CoracleException) {
                // The stack of the network thread that created the error would not help to find the call.
                error.fillInStackTrace();
            }
            throw error;
        }
    }
}
