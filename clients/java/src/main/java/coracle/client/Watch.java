package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;
import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.errors.ClosedException;
import coracle.client.errors.Effect;
import coracle.client.errors.InvalidException;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.PlatformThreads;
import coracle.client.internal.stream.ResumableStream;
import java.time.Duration;
import java.util.Iterator;
import java.util.NoSuchElementException;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/**
 * An open stream of updates for one reader. It resumes by itself, and ends only when it is closed or with an error. It
 * reads from the network only as fast as you take updates.
 *
 * <p>The first connection must succeed within the call timeout. After that, the stream outlasts any outage.
 */
public final class Watch<U> implements Iterable<U>, AutoCloseable {
    private final Context context;
    private final Cancellation stop = new Cancellation();
    private final ClosedException closed = new ClosedException("the watch is closed", Effect.NONE);
    private final ResumableStream<U> stream;
    private CompletableFuture<U> upcoming;
    private @Nullable CompletableFuture<U> reader;
    private boolean hasTaken;

    Watch(Context context, ResumableStream.Frames<U> frames, Duration heartbeat) {
        this.context = context;
        // An invalid key fails here instead of at the first update.
        frames.resume();
        stream = context.enter(() -> {
            Runnable detach = context.engine().calls().onCancel(stop::cancel);
            stop.onCancel(reason -> detach.run());
            return new ResumableStream<>(context, frames, heartbeat, stop);
        });
        upcoming = context.enter(this::fetch);
    }

    /**
     * Waits for the next update. After an interrupt, the watch stays open and loses nothing.
     *
     * @throws ClosedException if the watch or the client is closed
     */
    public U next() {
        return await(this::nextAsync);
    }

    /** Returns the next update. Cancelling the future, or a timeout on it, loses no update. */
    public CompletableFuture<U> nextAsync() {
        return context.enter(this::offerNext);
    }

    private CompletableFuture<U> offerNext() {
        var result = new CompletableFuture<U>();
        CompletableFuture<U> offered;
        synchronized (this) {
            if (reader != null && !reader.isDone()) {
                throw new InvalidException("a watch has one reader, and another call is still waiting for an update");
            }

            // An update counts as taken only if it is what completed the reader's future.
            boolean wasTaken = reader != null
                    && !reader.isCompletedExceptionally()
                    && !upcoming.isCompletedExceptionally()
                    && upcoming.isDone()
                    && reader.join() == upcoming.join();
            if (wasTaken) {
                upcoming = fetch();
            }

            reader = result;
            offered = stop.isCancelled() ? failedFuture(Objects.requireNonNull(stop.reason())) : upcoming;
        }

        // Unlike a callback on the update alone, this is unlinked when the reader gives up.
        CompletableFuture.anyOf(offered, result).whenComplete((update, error) -> {
            if (!result.isDone()) {
                context.scheduler().execute(() -> Futures.forward(offered, result));
            }
        });
        return result;
    }

    /** Returns the next update on a network thread, for a reader inside the client that never gives up a wait. */
    synchronized CompletableFuture<U> take() {
        if (hasTaken) {
            upcoming = fetch();
        }
        hasTaken = true;
        return upcoming;
    }

    void outlastRejections() {
        stream.outlastRejections();
    }

    Context context() {
        return context;
    }

    private CompletableFuture<U> fetch() {
        return stream.next().whenComplete((update, error) -> {
            if (error != null) {
                stop.cancel(Futures.cause(error));
            }
        });
    }

    /** Passes each update to {@code action}, one at a time. Cancelling the future, or a failure, closes the watch. */
    public CompletableFuture<Void> forEachAsync(Consumer<? super U> action) {
        Arguments.required("the action", action);
        return context.start(cancellation -> {
            cancellation.onCancel(stop::cancel);
            var loop =
                    Futures.<Void>repeat(() -> Futures.again(nextAsync().thenAcceptAsync(action, context.scheduler())));
            return Futures.recover(
                            loop,
                            error -> error instanceof ClosedException && stop.reason() == closed
                                    ? completedFuture(null)
                                    : failedFuture(error))
                    .whenComplete((value, error) -> close());
        });
    }

    /** Iterates until the watch is closed. Any other end of the stream is an exception. */
    @Override
    public Iterator<U> iterator() {
        return new Iterator<>() {
            private @Nullable U ahead;

            @Override
            public boolean hasNext() {
                try {
                    ahead = ahead == null ? Watch.this.next() : ahead;
                    return true;
                } catch (ClosedException error) {
                    if (stop.reason() == closed) {
                        return false;
                    }
                    throw error;
                }
            }

            @Override
            public U next() {
                if (!hasNext()) {
                    throw new NoSuchElementException("the watch is closed");
                }
                U update = Objects.requireNonNull(ahead);
                ahead = null;
                return update;
            }
        };
    }

    /** Closes the connection. Any thread may call this. */
    @Override
    public void close() {
        PlatformThreads.run(() -> stop.cancel(closed));
    }
}
