package coracle.client;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.errors.Effect;
import coracle.client.errors.ProtocolException;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Fields;
import coracle.client.internal.transport.Call;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** Completes a batch or broadcast, of which a server before 0.1.6 sends only the first items. */
final class Generations {
    private static final Duration RETRY_DELAY = Duration.ofSeconds(5);

    private Generations() {}

    /** Lists the items of a generation, and fails if there are fewer than {@code size}. */
    static CompletableFuture<List<Map<?, ?>>> readItems(
            Source<?> source, long generation, long size, Cancellation cancellation) {
        Call call = Call.get(source.path() + "/messages").query("generation", generation);
        return source.context()
                .<Map<?, ?>>list(call, json -> json, cancellation)
                .thenApply(listed -> {
                    List<Map<?, ?>> items = listed.stream()
                            .filter(item -> item.get("role") == null)
                            .toList();
                    if (items.size() < size) {
                        throw new ProtocolException(
                                "items of the generation have expired or were deleted since its release generation="
                                        + generation + " size=" + size + " left=" + items.size(),
                                Effect.NONE);
                    }
                    return items;
                });
    }

    /** Returns the job of {@code message} with all its items. A batch that stays incomplete fails, and is left out. */
    static <M> CompletableFuture<Optional<Job<M>>> complete(
            Source<M> source, Job<M> job, Map<?, ?> message, Cancellation cancellation) {
        var fields = new Fields(message);
        long size = Objects.requireNonNullElse(fields.optional("size", Fields.LONG), 0L);
        if (!"batch".equals(message.get("role"))
                || fields.list("items", Fields.ANY).size() >= size) {
            return completedFuture(Optional.of(job));
        }

        var completed = Futures.attempt(
                        () -> readItems(source, fields.required("generation", Fields.LONG), size, cancellation))
                .thenApply(items -> {
                    var whole = new HashMap<Object, Object>(message);
                    whole.put("items", items);
                    return Optional.of(new Job<>(source, job.delivery(), Job.Content.of(whole, source.decoder())));
                });
        return Futures.recover(completed, error -> {
            if (cancellation.isCancelled()) {
                return Futures.ended(job.requeue()).thenApply(_ -> Optional.empty());
            }
            Engine.LOG.log(Level.WARNING, "a batch of " + source.path() + " is incomplete, and fails", error);
            return Futures.ended(job.settle(job.nackCall("the batch is incomplete", RETRY_DELAY)))
                    .thenApply(_ -> Optional.empty());
        });
    }
}
