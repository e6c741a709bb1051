package coracle.client.internal.concurrent;

import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/** A one-time signal that tells operations to stop. They then fail with its reason. */
public final class Cancellation {
    private final Set<Consumer<RuntimeException>> listeners = new LinkedHashSet<>();
    private volatile @Nullable RuntimeException reason;

    public @Nullable RuntimeException reason() {
        return reason;
    }

    public boolean isCancelled() {
        return reason != null;
    }

    /** Throws the reason, if there is one. */
    public void check() {
        var known = reason;
        if (known != null) {
            throw known;
        }
    }

    /** Notifies the listeners on this thread. Only the first reason counts. */
    public void cancel(RuntimeException why) {
        List<Consumer<RuntimeException>> notified;
        synchronized (this) {
            if (reason != null) {
                return;
            }
            reason = why;
            notified = List.copyOf(listeners);
            listeners.clear();
        }
        notified.forEach(listener -> listener.accept(why));
    }

    /** Calls {@code listener} upon cancellation, or now if that has happened. Returns the action that removes it. */
    public Runnable onCancel(Consumer<RuntimeException> listener) {
        RuntimeException known;
        synchronized (this) {
            known = reason;
            if (known == null) {
                listeners.add(listener);
            }
        }
        if (known != null) {
            listener.accept(known);
        }
        return () -> {
            synchronized (this) {
                listeners.remove(listener);
            }
        };
    }

    /** Makes cancellation fail {@code future}, and returns it. */
    public <T> CompletableFuture<T> bind(CompletableFuture<T> future) {
        Runnable remove = onCancel(future::completeExceptionally);
        future.whenComplete((value, error) -> remove.run());
        return future;
    }

    /** Waits for {@code future} until cancellation, which does not affect {@code future} itself. */
    public <T> CompletableFuture<T> waitFor(CompletableFuture<T> future) {
        if (future.isDone()) {
            return future.copy();
        }
        var result = bind(new CompletableFuture<T>());
        // Unlike a copy, this is unlinked from a long-lived future when the wait is cancelled.
        CompletableFuture.anyOf(future, result).whenComplete((value, error) -> {
            if (future.isDone()) {
                Futures.forward(future, result);
            }
        });
        return result;
    }

    /** Runs an operation that stops when either this or {@code other} is cancelled. */
    public <T> CompletableFuture<T> orElse(Cancellation other, Function<Cancellation, CompletableFuture<T>> operation) {
        var either = new Cancellation();
        Runnable first = onCancel(either::cancel);
        Runnable second = other.onCancel(either::cancel);
        return Futures.attempt(() -> operation.apply(either)).whenComplete((value, error) -> {
            first.run();
            second.run();
        });
    }
}
