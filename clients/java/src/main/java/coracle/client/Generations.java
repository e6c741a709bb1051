package coracle.client;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.errors.Effect;
import coracle.client.errors.ProtocolException;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Fields;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/** Keeps a batch or broadcast that lacks items from the application. */
final class Generations {
    private static final Duration RETRY_DELAY = Duration.ofSeconds(5);

    private Generations() {}

    /** Fails if fewer than {@code size} items were received. */
    static void checkWhole(int received, @Nullable Long size, @Nullable Long generation) {
        if (size != null && received < size) {
            throw new ProtocolException(
                    "the response lacks items of the generation; if the server is older than this library, upgrade the"
                            + " server generation=" + generation + " size=" + size + " received=" + received,
                    Effect.NONE);
        }
    }

    /** Returns the job, unless its {@code message} is an incomplete batch. That fails instead. */
    static <M> CompletableFuture<Optional<Job<M>>> ifWhole(Source<M> source, Job<M> job, Map<?, ?> message) {
        try {
            if ("batch".equals(message.get("role"))) {
                var fields = new Fields(message);
                checkWhole(
                        fields.list("items", Fields.ANY).size(),
                        fields.optional("size", Fields.LONG),
                        fields.optional("generation", Fields.LONG));
            }
            return completedFuture(Optional.of(job));
        } catch (ProtocolException error) {
            Engine.LOG.log(Level.WARNING, "a batch of " + source.path() + " is incomplete, and fails", error);
            return Futures.ended(job.settle(job.nackCall("the batch is incomplete", RETRY_DELAY)))
                    .thenApply(_ -> Optional.empty());
        }
    }
}
