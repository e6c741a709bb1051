package coracle.client.internal.send;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.errors.ClosedException;
import coracle.client.errors.Effect;
import coracle.client.errors.InterruptedCallException;
import coracle.client.errors.UnreachableException;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/** One call to send or publish, from its start until it has a result. */
final class PendingSend<T> {
    private enum State {
        /** No request can store the message, so a cancellation has no effect. */
        WAITING,
        IN_BATCH,
        /** The call's own request handles a cancellation. */
        ALONE,
        CANCELLED
    }

    private final Context context;
    private final Outgoing message;
    private final Cancellation cancellation;
    private final long startNanos = System.nanoTime();
    private final CompletableFuture<T> result = new CompletableFuture<>();
    private State state = State.WAITING;

    PendingSend(Context context, Outgoing message, Cancellation cancellation) {
        this.context = context;
        this.message = message;
        this.cancellation = cancellation;
        cancellation.onCancel(this::cancel);
    }

    Outgoing message() {
        return message;
    }

    CompletableFuture<T> result() {
        return result;
    }

    Duration age() {
        return Duration.ofNanos(System.nanoTime() - startNanos);
    }

    /** Returns the rest of the call's timeout, which is negative once that has passed. */
    Duration timeLeft() {
        return context.timeout().minus(age());
    }

    /** Returns false if the call was cancelled, and must not be in the batch. */
    boolean joinBatch() {
        return advance(State.WAITING, State.IN_BATCH);
    }

    /** Records that the batch had no effect. */
    void leaveBatch() {
        advance(State.IN_BATCH, State.WAITING);
    }

    /** Sends the single request, unless the call was cancelled. The future succeeds when the call has any result. */
    CompletableFuture<Void> sendAlone(SendFormat<T> format) {
        // A closing client cancels its calls one by one, so this call's cancellation may still be on its way.
        if (context.engine().calls().isCancelled() || !advance(State.WAITING, State.ALONE)) {
            return completedFuture(null);
        }

        Duration left = timeLeft();
        if (left.isNegative()) {
            String why = message.single() + ": the timeout passed before the message could be sent";
            result.completeExceptionally(new UnreachableException(why, Effect.NONE, null));
            return completedFuture(null);
        }

        Futures.forward(
                Futures.attempt(() -> context.transport().send(message.single(), left, cancellation))
                        .thenApply(response -> response.decode(format.single())),
                result);
        return Futures.ended(result);
    }

    /**
     * Sends a call of a rejected batch. The future succeeds when the next one may follow, which is at once after a quarter
     * of the timeout, so that the last calls still have time.
     */
    CompletableFuture<Void> repeat(SendFormat<T> format) {
        CompletableFuture<Void> ended = sendAlone(format);
        Duration patience =
                Durations.min(SendLanes.MAX_WAIT, context.timeout().dividedBy(4).minus(age()));
        return context.scheduler().endedWithin(patience, ended);
    }

    private synchronized boolean advance(State from, State to) {
        if (state != from) {
            return false;
        }
        state = to;
        return true;
    }

    private void cancel(RuntimeException reason) {
        Effect effect;
        synchronized (this) {
            if (state == State.ALONE) {
                return;
            }
            effect = state == State.IN_BATCH ? Effect.UNKNOWN : Effect.NONE;
            state = State.CANCELLED;
        }

        // Of the other cancellations, only an interrupt reports an effect to the application.
        result.completeExceptionally(
                reason instanceof ClosedException
                        ? new ClosedException(reason.getMessage(), effect)
                        : new InterruptedCallException(effect));
    }
}
