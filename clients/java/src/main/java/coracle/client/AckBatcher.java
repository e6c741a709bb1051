package coracle.client;

import coracle.client.errors.ClaimLostException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.function.IntConsumer;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/**
 * Sends a worker's acknowledgements. A lone one leaves at once, and those that finish meanwhile travel together, when
 * it ends or they fill a request.
 *
 * <p>A busy worker holds them instead, and takes them along in its next receive. It must release them before it waits for
 * anything other than such a receive or a free handler.
 *
 * <p>A stopping worker requeues its messages in the same way.
 */
final class AckBatcher {
    /** How long a request in flight delays the next batch of a stopping worker, whose time is limited. */
    private static final Duration MAX_SHUTDOWN_HOLD = Duration.ofMillis(100);

    /** {@code mayBeApplied} is true after a receive with an unknown effect, which can itself have made the receipt stale. */
    record Ack(Delivery delivery, CompletableFuture<Void> result, boolean mayBeApplied) {
        private void end(@Nullable RuntimeException error) {
            delivery.endSettling(true);
            if (error == null) {
                result.complete(null);
            } else {
                result.completeExceptionally(error);
            }
        }

        private void endStale() {
            end(mayBeApplied ? null : new ClaimLostException("its receipt is stale", null));
        }
    }

    private final Source<?> source;
    private final Cancellation stopping;
    private final Function<List<String>, Call> request;
    private final IntConsumer freeHandlers;
    private final Deque<Ack> waiting = new ArrayDeque<>();
    private boolean isSending;
    private boolean isHeld;

    /**
     * {@code request} builds the call that settles receipts. {@code freeHandlers} receives the number of acknowledgements
     * that have ended in any way, or 0 when there is a new one to {@link #take}.
     */
    AckBatcher(
            Source<?> source, Cancellation stopping, Function<List<String>, Call> request, IntConsumer freeHandlers) {
        this.source = source;
        this.stopping = stopping;
        this.request = request;
        this.freeHandlers = freeHandlers;
    }

    /** Settles a delivery. Renewals stop even if that fails, so the message then times out. */
    CompletableFuture<Void> add(Delivery delivery) {
        var ack = new Ack(delivery, new CompletableFuture<>(), false);
        delivery.beginSettling();
        // Closing the client must not end between two batches.
        source.context().engine().track(ack.result());

        boolean isForReceive;
        synchronized (this) {
            waiting.add(ack);
            isForReceive = isHeld;
        }

        if (isForReceive) {
            freeHandlers.accept(0);
        } else {
            startSending();
        }
        return ack.result();
    }

    /** Keeps acknowledgements for {@link #take}, unless the worker is stopping. */
    synchronized void hold() {
        isHeld = !stopping.isCancelled();
    }

    /** Sends the waiting acknowledgements, and later ones, in requests of their own. */
    void release() {
        synchronized (this) {
            isHeld = false;
        }
        startSending();
    }

    /** Returns held acknowledgements for one receive. Pass them to {@link #settle} afterwards. */
    synchronized List<Ack> take() {
        return isHeld ? removeBatch() : List.of();
    }

    /**
     * Ends the acknowledgements for which a receive has a result, and sends the others alone.
     *
     * @param mayBeApplied whether the receive failed with an unknown effect
     */
    void settle(List<Ack> taken, List<Model.Settled> results, boolean mayBeApplied) {
        var currentByReceipt = new HashMap<String, Boolean>();
        results.forEach(result -> currentByReceipt.put(result.receipt(), result.ok()));

        var unsettled = new ArrayList<Ack>();
        for (Ack ack : taken) {
            Boolean isCurrent = currentByReceipt.get(ack.delivery().receipt());
            if (isCurrent == null) {
                unsettled.add(new Ack(ack.delivery(), ack.result(), mayBeApplied));
            } else if (isCurrent) {
                ack.end(null);
            } else {
                ack.endStale();
            }
        }

        freeHandlers.accept(taken.size() - unsettled.size());
        if (!unsettled.isEmpty()) {
            send(unsettled).thenRun(() -> freeHandlers.accept(unsettled.size()));
        }
    }

    private void startSending() {
        List<Ack> batch;
        synchronized (this) {
            batch = isSending && waiting.size() < Receiver.MAX_MESSAGES ? List.of() : nextBatch();
        }
        sendInTurn(batch, 0);
    }

    /** {@code heldBack} is the number of handlers from the previous request that are not free yet. */
    private void sendInTurn(List<Ack> batch, int heldBack) {
        if (batch.isEmpty()) {
            return;
        }

        var turn = send(batch).copy();
        Runnable detach = stopping.onCancel(
                _ -> source.context().scheduler().after(MAX_SHUTDOWN_HOLD, () -> turn.complete(null)));
        turn.thenRun(() -> {
            detach.run();
            List<Ack> next = nextBatch();
            // If more acks are waiting, the handlers wait for that one request, so that one receive serves both
            // batches.
            boolean holdsBack = !next.isEmpty() && heldBack == 0;
            if (!holdsBack) {
                freeHandlers.accept(batch.size() + heldBack);
            }
            sendInTurn(next, holdsBack ? batch.size() : 0);
        });
    }

    /** Returns a future that succeeds when all acknowledgements of the request have ended in any way. */
    private CompletableFuture<Void> send(List<Ack> batch) {
        var receipts = batch.stream().map(ack -> ack.delivery().receipt()).toList();
        return Futures.attempt(() -> source.context().cleanUp(request.apply(receipts)))
                .thenApply(response -> stale(response.decode(Model.SettledMany::fromJson)))
                .handle((stale, failure) -> {
                    RuntimeException error = failure == null ? null : Futures.cause(failure);
                    for (Ack ack : batch) {
                        boolean isStale = error == null
                                ? stale.contains(ack.delivery().receipt())
                                : ack.mayBeApplied() && Failures.hasCode(error, ErrorCode.RECEIPT_STALE);
                        if (isStale) {
                            ack.endStale();
                        } else {
                            ack.end(error);
                        }
                    }
                    return null;
                });
    }

    private synchronized List<Ack> nextBatch() {
        List<Ack> batch = isHeld ? List.of() : removeBatch();
        isSending = !batch.isEmpty();
        return batch;
    }

    private List<Ack> removeBatch() {
        var batch = new ArrayList<Ack>();
        while (!waiting.isEmpty() && batch.size() < Receiver.MAX_MESSAGES) {
            batch.add(waiting.remove());
        }
        return batch;
    }

    private static Set<String> stale(Model.SettledMany settled) {
        return settled.items().stream()
                .filter(item -> !item.ok())
                .map(Model.Settled::receipt)
                .collect(Collectors.toSet());
    }
}
