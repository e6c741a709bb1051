package coracle.client.internal.transport;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.errors.Effect;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Scheduler;
import java.io.ByteArrayOutputStream;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Flow;
import org.jspecify.annotations.Nullable;

/** Splits a response body at the byte {@code \n}. It reads from the network only while a line is wanted. */
public final class LineStream {
    private final Flow.Subscription subscription;
    private final Liveness liveness;
    private final Runnable abort;
    private final Deque<byte[]> ready = new ArrayDeque<>();
    private ByteArrayOutputStream unfinished = new ByteArrayOutputStream();
    private @Nullable CompletableFuture<Void> arrival;
    private @Nullable String endReason;

    LineStream(Flow.Subscription subscription, Liveness liveness, Runnable abort) {
        this.liveness = liveness;
        this.subscription = subscription;
        this.abort = abort;
    }

    /**
     * Returns the next line. Fails with an {@link AttemptFailure} if the stream ends, or is silent for too long. If the
     * line {@code isDue} at once, it can also fail with a {@link BufferedStreamException}.
     */
    public CompletableFuture<byte[]> next(
            Scheduler scheduler, Duration limit, boolean isDue, Cancellation cancellation) {
        // A short heartbeat must not end every connection before the cause is found.
        Duration silence = isDue ? Durations.max(limit, Liveness.BUFFERED_PAUSE.plus(ProbeInterval.SHORTEST)) : limit;

        return Futures.repeat(() -> {
            var awaited = new CompletableFuture<Void>();
            synchronized (this) {
                if (!ready.isEmpty()) {
                    return completedFuture(Optional.of(ready.remove()));
                }
                if (endReason != null) {
                    throw AttemptFailure.unreachable(endReason, Effect.NONE, null);
                }
                arrival = awaited;
            }

            Runnable cancelTimer = scheduler.at(
                    scheduler.now().plus(silence),
                    () -> end("no data or heartbeat arrived within " + Durations.format(silence)));
            awaited.whenComplete((_, error) -> cancelTimer.run());
            if (isDue) {
                liveness.detectBuffering(awaited);
            }

            subscription.request(1);
            return Futures.again(cancellation.bind(awaited));
        });
    }

    /** Closes the connection. */
    public void close() {
        abort.run();
    }

    void accept(byte[] chunk) {
        synchronized (this) {
            int start = 0;
            for (int index = 0; index < chunk.length; index++) {
                if (chunk[index] == '\n') {
                    unfinished.write(chunk, start, index - start);
                    if (unfinished.size() > 0) {
                        ready.add(unfinished.toByteArray());
                        unfinished = new ByteArrayOutputStream();
                    }
                    start = index + 1;
                }
            }
            unfinished.write(chunk, start, chunk.length - start);
        }
        wakeReader();
    }

    /** Ends the stream after its complete lines. An unfinished line is dropped, because the server resends it. */
    public void end(String why) {
        synchronized (this) {
            endReason = endReason == null ? why : endReason;
        }
        wakeReader();
    }

    private void wakeReader() {
        CompletableFuture<Void> awaited;
        synchronized (this) {
            awaited = arrival;
            arrival = null;
        }
        if (awaited != null) {
            awaited.complete(null);
        }
    }
}
