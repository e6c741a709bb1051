package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Durations;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/**
 * A running worker. It outlasts any outage, and ends only when it is closed or by an error that retrying cannot fix,
 * such as a missing permission. Its threads do not keep the process alive, so call {@link #join} to wait for it.
 */
public final class Worker implements AutoCloseable {
    private final Context context;
    private final WorkLoop<?> loop;

    Worker(Context context, WorkLoop<?> loop) {
        this.context = context;
        this.loop = loop;
    }

    /** Waits until the worker has ended, and throws the error that ended it, if any. An interrupt leaves it running. */
    public void join() {
        await(this::joinAsync);
    }

    public CompletableFuture<Void> joinAsync() {
        return context.observe(loop::ended);
    }

    /**
     * Stops receiving and lets the running handlers finish, while their jobs are renewed. After {@code grace}, it cancels
     * them like {@link #close}.
     */
    public void stop(Duration grace) {
        context.join(() -> loop.stop(Durations.checked("the grace period", grace)));
    }

    public CompletableFuture<Void> stopAsync(Duration grace) {
        return context.observe(() -> loop.stop(Durations.checked("the grace period", grace)));
    }

    /**
     * Stops receiving, cancels the running handlers and requeues their jobs without counting a failure. It waits up to
     * three seconds for a handler that ignores the cancellation. That job stays in flight until its handler ends, or
     * times out once the client is closed. It waits up to five seconds for acks and requeues, and warns of those
     * that the cluster has not confirmed.
     */
    @Override
    public void close() {
        stop(Duration.ZERO);
    }

    public CompletableFuture<Void> closeAsync() {
        return stopAsync(Duration.ZERO);
    }
}
