package coracle.client.internal.concurrent;

import coracle.client.errors.Effect;
import coracle.client.errors.InterruptedCallException;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.function.Function;

/**
 * The future that the application receives. Completing it from outside, for example with {@code cancel} or {@code
 * orTimeout}, cancels the operation behind it.
 */
public final class CallFuture<T> extends CompletableFuture<T> {
    private volatile boolean hasNoCallbacks;
    private volatile Effect cancelledEffect = Effect.UNKNOWN;

    private CallFuture() {}

    /**
     * Starts an operation.
     *
     * @param parent also cancels the operation
     * @param undo receives a result that arrived after the application had stopped waiting
     */
    public static <T> CompletableFuture<T> start(
            Executor callbacks,
            Cancellation parent,
            Function<Cancellation, CompletableFuture<T>> operation,
            Consumer<T> undo) {
        var future = new CallFuture<T>();
        var cancellation = new Cancellation();
        Runnable detach = parent.onCancel(cancellation::cancel);
        CompletableFuture<T> running = Futures.attempt(() -> {
            cancellation.check();
            return operation.apply(cancellation);
        });
        future.whenComplete((value, error) -> {
            if (!running.isDone()) {
                PlatformThreads.run(() -> cancellation.cancel(new CancellationException("the call was cancelled")));
            }
        });
        // A result that is already there is passed on at once, so that isDone() shows it. There are no callbacks yet.
        future.hasNoCallbacks = running.isDone();
        running.whenComplete((value, error) -> {
            detach.run();
            if (error != null && Futures.cause(error) instanceof InterruptedCallException cancelled) {
                future.cancelledEffect = cancelled.effect();
            }

            Runnable finish = () -> {
                if (error != null) {
                    future.completeExceptionally(Futures.cause(error));
                } else if (!future.complete(value)) {
                    undo.accept(value);
                }
            };
            // The application's callbacks may block, so they must not run on a network or timer thread.
            if (future.hasNoCallbacks) {
                finish.run();
            } else {
                callbacks.execute(finish);
            }
        });
        return future;
    }

    /** After a cancellation, returns whether the operation may have taken effect. Few operations know that it has not. */
    Effect cancelledEffect() {
        return cancelledEffect;
    }

    /** Declares that only a blocked thread waits for this future, which saves a thread switch. */
    void expectNoCallbacks() {
        hasNoCallbacks = true;
    }
}
