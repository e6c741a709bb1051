package coracle.client;

import coracle.client.errors.ClaimLostException;
import coracle.client.generated.Model;
import coracle.client.internal.concurrent.Futures;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.IntConsumer;
import java.util.stream.Collectors;

/** Sends a worker's acknowledgements. A lone one leaves at once, and those that finish meanwhile travel together. */
final class AckBatcher {
    private record Ack(Delivery delivery, CompletableFuture<Void> result) {}

    private final Source<?> source;
    private final IntConsumer freeHandlers;
    private final Deque<Ack> waiting = new ArrayDeque<>();
    private boolean isSending;

    /** {@code freeHandlers} receives the number of acknowledgements that have ended in any way. */
    AckBatcher(Source<?> source, IntConsumer freeHandlers) {
        this.source = source;
        this.freeHandlers = freeHandlers;
    }

    /** Acknowledges a delivery. Renewals stop even if that fails, so the message then times out. */
    CompletableFuture<Void> acknowledge(Delivery delivery) {
        var ack = new Ack(delivery, new CompletableFuture<>());
        delivery.beginSettling();
        boolean isLone;
        synchronized (this) {
            isLone = !isSending;
            isSending = true;
            if (!isLone) {
                waiting.add(ack);
            }
        }
        if (isLone) {
            send(List.of(ack), 0);
        }
        return ack.result();
    }

    /** {@code heldBack} is the number of handlers from the previous request that are not free yet. */
    private void send(List<Ack> batch, int heldBack) {
        var receipts = batch.stream().map(ack -> ack.delivery().receipt()).toList();
        Futures.attempt(() -> source.context().cleanUp(source.settle("ack", receipts)))
                .thenApply(response -> stale(response.decode(Model.SettledMany::fromJson)))
                .whenComplete((stale, error) -> {
                    for (Ack ack : batch) {
                        ack.delivery().endSettling(true);
                        if (error != null) {
                            ack.result().completeExceptionally(Futures.cause(error));
                        } else if (stale.contains(ack.delivery().receipt())) {
                            ack.result().completeExceptionally(new ClaimLostException("its receipt is stale", null));
                        } else {
                            ack.result().complete(null);
                        }
                    }
                    sendNext(batch.size(), heldBack);
                });
    }

    private void sendNext(int ended, int heldBack) {
        List<Ack> next = take();
        // If more acks are waiting, the handlers wait for that one request, so that one receive serves both batches.
        boolean holdsBack = !next.isEmpty() && heldBack == 0;
        if (!holdsBack) {
            freeHandlers.accept(ended + heldBack);
        }
        if (!next.isEmpty()) {
            send(next, holdsBack ? ended : 0);
        }
    }

    private synchronized List<Ack> take() {
        var batch = new ArrayList<Ack>();
        while (!waiting.isEmpty() && batch.size() < Receiver.MAX_MESSAGES) {
            batch.add(waiting.remove());
        }
        isSending = !batch.isEmpty();
        return batch;
    }

    private static Set<String> stale(Model.SettledMany settled) {
        return settled.items().stream()
                .filter(item -> !item.ok())
                .map(Model.Settled::receipt)
                .collect(Collectors.toSet());
    }
}
