package coracle.client.internal.send;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.errors.Effect;
import coracle.client.errors.ProblemException;
import coracle.client.errors.ProtocolException;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import coracle.client.internal.transport.Transport;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;

/** Sends several calls in one request. Its items and idempotency key are the same in every attempt. */
final class SendBatch<T> {
    private static final CancellationException ABANDONED = new CancellationException("no caller awaits the batch");

    private final SendFormat<T> format;
    private final List<PendingSend<T>> sends = new ArrayList<>();

    /** Takes those of the calls that were not cancelled. */
    SendBatch(SendFormat<T> format, List<PendingSend<T>> candidates) {
        this.format = format;
        for (PendingSend<T> send : candidates) {
            if (send.joinBatch()) {
                sends.add(send);
            }
        }
    }

    /** Sends the batch with the timeout of its oldest call. The future completes when the next request may follow. */
    CompletableFuture<Void> send(Transport transport, String path) {
        if (sends.isEmpty()) {
            return completedFuture(null);
        }
        if (sends.get(0).timeLeft().isNegative()) {
            // The process was paused. Later calls may have time left.
            return repeatAlone();
        }

        var items = sends.stream().map(send -> send.message().item().get()).toList();
        Call call = Call.post(path).flag("batch", true).json(Map.of("items", items));
        var results = Futures.attempt(() -> transport.send(call, sends.get(0).timeLeft(), abandonment()))
                .thenApply(response -> response.decode(json -> format.batch().apply(json, sends.size())));
        return Futures.then(results, this::succeed, error -> isRejected(call, error) ? repeatAlone() : fail(error));
    }

    /** Returns a signal that is cancelled when the last caller has left. */
    private Cancellation abandonment() {
        var abandoned = new Cancellation();
        var callers = new AtomicInteger(sends.size());
        for (PendingSend<T> send : sends) {
            send.result().whenComplete((value, error) -> {
                if (callers.decrementAndGet() == 0) {
                    abandoned.cancel(ABANDONED);
                }
            });
        }
        return abandoned;
    }

    /**
     * Whether the batch is certain never to be stored, for a reason that may not apply to each message. The error's effect
     * does not show that: after {@code queue_full}, a delayed earlier attempt can still succeed.
     */
    private static boolean isRejected(Call call, RuntimeException error) {
        boolean isRejection = (error instanceof ProblemException problem && problem.effect() == Effect.NONE)
                || (error instanceof ProtocolException foreign && foreign.effect() == Effect.NONE);
        return isRejection && !call.mayHaveApplied() && !Failures.isOutage(error);
    }

    private CompletableFuture<Void> succeed(List<T> results) {
        for (int index = 0; index < sends.size(); index++) {
            sends.get(index).result().complete(results.get(index));
        }
        return completedFuture(null);
    }

    private CompletableFuture<Void> fail(RuntimeException error) {
        sends.forEach(send -> send.result().completeExceptionally(Failures.copy(error)));
        return completedFuture(null);
    }

    /** Sends the messages one after the other, which keeps their order unless they are slow. */
    private CompletableFuture<Void> repeatAlone() {
        sends.forEach(PendingSend::leaveBatch);

        CompletableFuture<Void> previous = completedFuture(null);
        for (PendingSend<T> send : sends) {
            previous = previous.thenCompose(ignored -> send.repeat(format));
        }
        return previous;
    }
}
