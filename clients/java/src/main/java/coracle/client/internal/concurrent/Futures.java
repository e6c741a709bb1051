package coracle.client.internal.concurrent;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import java.util.Collection;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Executor;
import java.util.function.Function;
import java.util.function.Supplier;

/** Combinators for futures. Their callbacks receive failures without the {@link CompletionException} wrapper. */
public final class Futures {
    private Futures() {}

    /** Unwraps a future's failure. One that is not a runtime exception is wrapped instead. */
    public static RuntimeException cause(Throwable failure) {
        Throwable cause =
                failure instanceof CompletionException && failure.getCause() != null ? failure.getCause() : failure;
        return cause instanceof RuntimeException error ? error : new CompletionException(cause);
    }

    /** Starts an operation, and turns an exception that it throws into a failed future. */
    public static <T> CompletableFuture<T> attempt(Supplier<CompletableFuture<T>> operation) {
        try {
            return operation.get();
        } catch (RuntimeException error) {
            return failedFuture(error);
        }
    }

    /** Continues with {@code success} or {@code failure}. A failure of {@code success} is not passed to the other. */
    public static <T, U> CompletableFuture<U> then(
            CompletableFuture<T> future,
            Function<T, CompletableFuture<U>> success,
            Function<RuntimeException, CompletableFuture<U>> failure) {
        return future.handle((value, error) -> error == null ? success.apply(value) : failure.apply(cause(error)))
                .thenCompose(next -> next);
    }

    public static <T> CompletableFuture<T> recover(
            CompletableFuture<T> future, Function<RuntimeException, CompletableFuture<T>> failure) {
        return future.exceptionallyCompose(error -> failure.apply(cause(error)));
    }

    /** Returns a future that succeeds when {@code future} has ended in any way. */
    public static CompletableFuture<Void> ended(CompletableFuture<?> future) {
        return future.handle((value, error) -> null);
    }

    /** Fails with {@code error} once {@code cleanup} has ended in any way. */
    public static <T> CompletableFuture<T> failAfter(CompletableFuture<?> cleanup, Throwable error) {
        return ended(cleanup).thenCompose(_ -> failedFuture(error));
    }

    public static CompletableFuture<Void> all(Collection<? extends CompletableFuture<?>> futures) {
        return CompletableFuture.allOf(futures.toArray(new CompletableFuture<?>[0]));
    }

    /** Passes the outcome of {@code from} to {@code to}. */
    public static <T> void forward(CompletableFuture<T> from, CompletableFuture<T> to) {
        from.whenComplete((value, error) -> {
            if (error == null) {
                to.complete(value);
            } else {
                to.completeExceptionally(cause(error));
            }
        });
    }

    /** Runs {@code step} until it yields a value or fails. Neither the stack nor the heap grows with the steps. */
    public static <T> CompletableFuture<T> repeat(Supplier<CompletableFuture<Optional<T>>> step) {
        var result = new CompletableFuture<T>();
        resume(step, completedFuture(Optional.empty()), result);
        return result;
    }

    private static <T> void resume(
            Supplier<CompletableFuture<Optional<T>>> step,
            CompletableFuture<Optional<T>> last,
            CompletableFuture<T> result) {
        var current = last;
        while (current.isDone()) {
            if (current.isCompletedExceptionally() || current.join().isPresent()) {
                forward(current.thenApply(Optional::orElseThrow), result);
                return;
            }
            current = attempt(step);
        }
        var pending = current;
        ended(pending).thenRun(() -> resume(step, pending, result));
    }

    /** Returns the step of {@link #repeat} that asks for another step once {@code first} has succeeded. */
    public static <T> CompletableFuture<Optional<T>> again(CompletableFuture<?> first) {
        return first.thenApply(_ -> Optional.empty());
    }

    /**
     * Starts the application's asynchronous block on {@code executor}, unless {@code stop} comes first. Upon {@code
     * giveUp}, its stage is cancelled. That completes the result, although the work behind the stage may continue.
     */
    public static <T> CompletableFuture<T> cancellable(
            Executor executor,
            Cancellation stop,
            Cancellation giveUp,
            Supplier<? extends CompletionStage<? extends T>> block) {
        return CompletableFuture.supplyAsync(
                        () -> {
                            stop.check();
                            CompletableFuture<? extends T> stage = block.get().toCompletableFuture();
                            // Cancelling runs the application's callbacks, which may block.
                            Runnable detach = giveUp.onCancel(reason -> executor.execute(() -> stage.cancel(true)));
                            return stage.<T>thenApply(value -> value).whenComplete((value, error) -> detach.run());
                        },
                        executor)
                .thenCompose(stage -> stage);
    }
}
