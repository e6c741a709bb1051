package coracle.client.internal.transport;

import coracle.client.errors.ClosedException;
import coracle.client.errors.CoracleException;
import coracle.client.errors.Effect;
import coracle.client.errors.InterruptedCallException;
import coracle.client.errors.UnreachableException;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Scheduler;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * Lets the attempts of concurrent sends to one queue or topic share requests. The ordinary retry loop decides each call's
 * result. Retries share requests too, or an overloaded node would get a hundred for each one that has failed.
 */
public final class SendCombiner {
    /** From this many requests to one queue or topic, further ones wait. */
    private static final int MAX_IN_FLIGHT = 4;
    /** From this many, even full requests wait. In a larger burst, a node might finish none in time. */
    private static final int MAX_SHARED_IN_FLIGHT = 16;

    private static final int MAX_SENDS = 100;
    private static final int MAX_BYTES = 256 << 10;
    /** A larger value gains little from a shared request, which has it in base64. */
    private static final int MAX_VALUE_BYTES = 32 << 10;

    private final Transport transport;
    private final Scheduler scheduler;
    private final SharedRequests shared;
    private final Cancellation closing;
    private final boolean isEnabled;
    /** The outboxes that have a request in flight, by their path. Its monitor also guards their fields. */
    private final Map<String, Outbox> outboxes = new HashMap<>();

    /** Once {@code closing} is cancelled, no waiting call leaves. */
    public SendCombiner(
            Transport transport, Scheduler scheduler, SharedRequests shared, Cancellation closing, boolean isEnabled) {
        this.transport = transport;
        this.scheduler = scheduler;
        this.shared = shared;
        this.closing = closing;
        this.isEnabled = isEnabled;
    }

    /** Sends a call with one message to the queue or topic at {@code path}, like {@link Transport#send}. */
    public CompletableFuture<Response> send(String path, Call call, Duration timeout, Cancellation cancellation) {
        if (!isEnabled || call.has("batch") || call.bodyBytes() > MAX_VALUE_BYTES || shared.isPaused()) {
            return transport.send(call, timeout, cancellation);
        }
        return transport.send(
                call, timeout, cancellation, (alone, left) -> attempt(path, call, left, cancellation, alone));
    }

    private CompletableFuture<Response> attempt(
            String path,
            Call call,
            Duration timeout,
            Cancellation cancellation,
            Supplier<CompletableFuture<Response>> alone) {
        var outcome = new CompletableFuture<Optional<Response>>();
        var attempt = outcome.thenCompose(
                response -> response.map(CompletableFuture::completedFuture).orElseGet(alone));
        var send = new SharedRequests.Send(call, outcome, attempt);

        Outbox outbox;
        boolean hasSlot;
        synchronized (outboxes) {
            outbox = outboxes.computeIfAbsent(path, Outbox::new);
            hasSlot = outbox.enter(send);
        }

        if (hasSlot) {
            outbox.sendAlone(send);
        } else {
            limitWait(outbox, send, timeout, cancellation);
        }
        return attempt;
    }

    private void limitWait(Outbox outbox, SharedRequests.Send send, Duration timeout, Cancellation cancellation) {
        Runnable cancelTimer = scheduler.after(
                timeout,
                () -> outbox.withdraw(
                        send,
                        effect -> new UnreachableException(
                                send.call() + ": no node responded before the timeout", effect, null)));
        // Of the other cancellations, only an interrupt reports an effect to the application.
        Runnable detach = cancellation.onCancel(reason -> outbox.withdraw(
                send,
                effect -> reason instanceof ClosedException
                        ? new ClosedException(reason.getMessage(), effect)
                        : new InterruptedCallException(effect)));

        Futures.ended(send.outcome()).thenRun(cancelTimer).thenRun(detach);
    }

    /** The attempts to one queue or topic. */
    private final class Outbox {
        private final String path;
        private final Deque<SharedRequests.Send> waiting = new ArrayDeque<>();
        private int inFlight;
        private long bytes;

        Outbox(String path) {
            this.path = path;
        }

        /** Returns true if the send counts as in flight, and otherwise lets it wait. It needs the monitor. */
        boolean enter(SharedRequests.Send send) {
            if (inFlight < MAX_IN_FLIGHT) {
                inFlight++;
                return true;
            }

            waiting.add(send);
            bytes += send.call().bodyBytes();
            boolean isFull = waiting.size() >= MAX_SENDS || bytes >= MAX_BYTES;
            if (isFull && inFlight < MAX_SHARED_IN_FLIGHT) {
                depart();
            }
            return false;
        }

        void sendAlone(SharedRequests.Send send) {
            Futures.ended(send.attempt()).thenRun(this::leave);
            send.outcome().complete(Optional.empty());
        }

        void withdraw(SharedRequests.Send send, Function<Effect, CoracleException> error) {
            boolean wasWaiting;
            synchronized (outboxes) {
                wasWaiting = waiting.remove(send);
                bytes -= wasWaiting ? send.call().bodyBytes() : 0;
            }
            Effect effect = wasWaiting ? Effect.NONE : Effect.UNKNOWN;
            send.outcome().completeExceptionally(AttemptFailure.givingUp(error, effect));
        }

        private void leave() {
            synchronized (outboxes) {
                inFlight--;
                if (!waiting.isEmpty()) {
                    depart();
                } else if (inFlight == 0) {
                    outboxes.remove(path);
                }
            }
        }

        /** Starts a request for the oldest waiting sends, on no caller's thread. It needs the monitor. */
        private void depart() {
            // A closing client cancels its calls one by one, so the cancellation of these may still be on its way.
            if (closing.isCancelled()) {
                return;
            }

            var sends = new ArrayList<SharedRequests.Send>();
            int size = 0;
            while (!waiting.isEmpty() && sends.size() < MAX_SENDS && size < MAX_BYTES) {
                size += waiting.element().call().bodyBytes();
                sends.add(waiting.remove());
            }

            bytes -= size;
            inFlight++;
            scheduler.bursts().execute(() -> {
                if (sends.size() == 1) {
                    sendAlone(sends.get(0));
                } else {
                    shared.send(path, sends).thenRun(this::leave);
                }
            });
        }
    }
}
