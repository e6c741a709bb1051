package coracle.client;

import coracle.client.errors.ClosedException;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.Function;

/**
 * Runs an asynchronous block under a claim. A cancelled stage no longer shows when its work ends, so closing cancels it
 * as late as possible, and then leaves the claim to expire.
 */
final class AsyncBlock {
    private final Context context;
    private final Claim held;
    private final Cancellation stop = new Cancellation();
    private final Cancellation giveUp = new Cancellation();
    private final CompletableFuture<Void> ended = new CompletableFuture<>();
    private volatile boolean isAbandoned;

    AsyncBlock(Context context, Claim held) {
        this.context = context;
        this.held = held;
    }

    <T> CompletableFuture<T> run(Function<Claim, ? extends CompletionStage<T>> block, Cancellation caller) {
        Runnable leaveBlock = held.onLoss(this::onLoss);
        Runnable detachCaller = caller.onCancel(reason -> {
            stop.cancel(reason);
            if (!(reason instanceof ClosedException)) {
                giveUp.cancel(reason);
            }
        });
        Runnable detachClient = context.engine().background().onCancel(this::abandon);

        return Futures.<T>cancellable(context.scheduler(), stop, giveUp, () -> block.apply(held))
                .handle((value, error) -> {
                    boolean mayStillRun = isAbandoned;
                    ended.complete(null);
                    detachCaller.run();
                    detachClient.run();

                    if (mayStillRun) {
                        return CompletableFuture.<T>failedFuture(
                                Objects.requireNonNullElseGet(stop.reason(), held::loss));
                    }

                    leaveBlock.run();
                    return error == null
                            ? held.release().thenApply(_ -> value)
                            : Futures.<T>failAfter(
                                    held.release(), Objects.requireNonNullElse(stop.reason(), Futures.cause(error)));
                })
                .thenCompose(next -> next);
    }

    private void onLoss() {
        RuntimeException loss = held.loss();
        stop.cancel(loss);
        if (held.session().isClosing()) {
            context.scheduler()
                    .endedWithin(held.session().timeLeftForBlocks(), ended)
                    .thenRun(() -> abandon(loss));
        } else {
            giveUp.cancel(loss);
        }
    }

    private void abandon(RuntimeException reason) {
        isAbandoned = true;
        giveUp.cancel(reason);
    }
}
