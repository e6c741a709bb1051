package coracle.client.internal.send;

import coracle.client.internal.Context;
import coracle.client.internal.concurrent.CallFuture;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/**
 * Combines concurrent sends to a queue, or publishes to a topic.
 *
 * <p>A lane has one request in flight, and the calls that arrive meanwhile leave together when it ends. A call never waits
 * for a batch to fill. If it has waited for a second, it leaves although the request has not ended.
 */
public final class SendLanes<T> {
    static final Duration MAX_WAIT = Duration.ofSeconds(1);

    private static final int MAX_ITEMS = 100;
    private static final int MAX_BYTES = 256 << 10;

    /** Calls with different timeouts do not share a request, which would end with the shortest. */
    private record Key(String path, Duration timeout) {}

    private final SendFormat<T> format;
    /** The lanes that have a request in flight. Its monitor also guards their fields. */
    private final Map<Key, Lane> lanes = new HashMap<>();

    public SendLanes(SendFormat<T> format) {
        this.format = format;
    }

    /** Starts a call for the application. {@code path} accepts both one message and a batch. */
    public CompletableFuture<T> send(Context context, String path, Outgoing message) {
        return CallFuture.start(
                context.scheduler().bursts(),
                context.engine().calls(),
                cancellation -> join(context, path, new PendingSend<>(context, message, cancellation)),
                ignored -> {});
    }

    private CompletableFuture<T> join(Context context, String path, PendingSend<T> send) {
        var key = new Key(path, context.timeout());
        Lane lane;
        List<PendingSend<T>> lone;
        synchronized (lanes) {
            Lane busy = lanes.get(key);
            if (busy != null) {
                busy.waiting.add(send);
                busy.armWatchdog();
                return send.result();
            }

            lone = List.of(send);
            lane = new Lane(context, key, lone);
            lanes.put(key, lane);
        }

        lane.depart(lone);
        return send.result();
    }

    private final class Lane {
        private final Context context;
        private final Key key;
        private final Duration maxWait;
        private final Deque<PendingSend<T>> waiting = new ArrayDeque<>();
        /** The calls of the newest request. Only its end starts the next one. */
        private List<PendingSend<T>> newest;

        private @Nullable Runnable cancelWatchdog;

        Lane(Context context, Key key, List<PendingSend<T>> first) {
            this.context = context;
            this.key = key;
            maxWait = Durations.min(MAX_WAIT, Duration.ofNanos(key.timeout().toNanos() / 4));
            newest = first;
        }

        void depart(List<PendingSend<T>> sends) {
            var request = sends.size() == 1
                    ? sends.get(0).sendAlone(format)
                    : new SendBatch<>(format, sends).send(context.transport(), key.path());
            Futures.ended(request).thenRun(() -> afterRequest(sends));
        }

        private void afterRequest(List<PendingSend<T>> ended) {
            List<PendingSend<T>> next;
            synchronized (lanes) {
                if (ended != newest) {
                    return;
                }
                next = take();
                if (next.isEmpty()) {
                    lanes.remove(key);
                    disarmWatchdog();
                    return;
                }
            }
            depart(next);
        }

        /** Removes the calls of the next request, and makes it the newest. There are none while the client closes. */
        private List<PendingSend<T>> take() {
            if (context.engine().calls().isCancelled()) {
                waiting.clear();
            }

            var sends = new ArrayList<PendingSend<T>>();
            int bytes = 0;
            while (!waiting.isEmpty() && sends.size() < MAX_ITEMS) {
                PendingSend<T> send = waiting.element();
                if (!send.result().isDone()) {
                    bytes += send.message().bytes();
                    if (bytes > MAX_BYTES && !sends.isEmpty()) {
                        break;
                    }
                    sends.add(send);
                }
                waiting.remove();
            }

            if (!sends.isEmpty()) {
                newest = sends;
            }
            return sends;
        }

        /** A timer that outlasts its call is not replaced, because most requests end long before it fires. */
        void armWatchdog() {
            if (cancelWatchdog == null && !waiting.isEmpty()) {
                Duration left = maxWait.minus(waiting.element().age());
                cancelWatchdog = context.scheduler().after(left, this::sendOverdue);
            }
        }

        private void disarmWatchdog() {
            if (cancelWatchdog != null) {
                cancelWatchdog.run();
                cancelWatchdog = null;
            }
        }

        private void sendOverdue() {
            List<PendingSend<T>> overdue;
            synchronized (lanes) {
                boolean isOverdue =
                        !waiting.isEmpty() && waiting.element().age().compareTo(maxWait) >= 0;
                overdue = isOverdue ? take() : List.of();
                cancelWatchdog = null;
                armWatchdog();
            }

            if (!overdue.isEmpty()) {
                depart(overdue);
            }
        }
    }
}
