package coracle.client;

import coracle.client.errors.InvalidException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.Context;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.json.Fields;
import coracle.client.internal.transport.Call;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * Where deliveries come from: a queue or a subscription, with the options for receiving from it.
 *
 * @param ack builds the part of a transaction's {@code ack} operation that names the source
 * @param visibility the visibility timeout, or null for the source's own setting
 */
record Source<M>(
        Context context,
        String path,
        Function<Map<?, ?>, M> decoder,
        Supplier<Requests.Operation> ack,
        @Nullable Duration visibility,
        @Nullable Session session,
        @Nullable String owner,
        Consumer<Model.Gap> onGap,
        @Nullable Duration timeLimit) {
    private static final Duration DEFAULT_VISIBILITY = Duration.ofSeconds(30);

    /** The settings of the source that a receiver needs. */
    record Settings(Duration visibility, boolean hasRetry) {}

    static <M> Source<M> of(
            Context context, String path, Function<Map<?, ?>, M> decoder, Supplier<Requests.Operation> ack) {
        return new Source<>(
                context,
                path,
                decoder,
                ack,
                null,
                null,
                null,
                gap -> Engine.LOG.log(
                        Level.WARNING, "retention removed messages before " + path + " delivered them: " + gap),
                null);
    }

    /** Returns the source for a worker that starts to stop when {@code stopping} is cancelled. */
    Source<M> stoppedBy(Cancellation stopping) {
        var hurried = new Context(context.engine(), context.timeout(), context.traceparent(), stopping);
        return new Source<>(hurried, path, decoder, ack, visibility, session, owner, onGap, timeLimit);
    }

    Source<M> withVisibility(Duration timeout) {
        return new Source<>(context, path, decoder, ack, timeout, session, owner, onGap, timeLimit);
    }

    Source<M> withSession(Session consumer) {
        return new Source<>(context, path, decoder, ack, visibility, consumer, owner, onGap, timeLimit);
    }

    Source<M> withOwner(String name) {
        return new Source<>(context, path, decoder, ack, visibility, session, name, onGap, timeLimit);
    }

    Source<M> withOnGap(Consumer<Model.Gap> listener) {
        return new Source<>(context, path, decoder, ack, visibility, session, owner, listener, timeLimit);
    }

    Source<M> withTimeLimit(Duration limit) {
        return new Source<>(context, path, decoder, ack, visibility, session, owner, onGap, limit);
    }

    /** Reads the settings. A queue that does not exist yet, or that we may only receive from, has the defaults. */
    CompletableFuture<Settings> settings(Cancellation cancellation) {
        return context.sendUnless(Call.get(path), cancellation, ErrorCode.QUEUE_NOT_FOUND, ErrorCode.PERMISSION_DENIED)
                .thenApply(response -> response.map(found -> found.decode(this::readSettings))
                        .orElseGet(() -> readSettings(Map.of())));
    }

    private Settings readSettings(Map<?, ?> json) {
        // A queue nests its settings, and a subscription does not.
        var config = new Fields(json.get("config") instanceof Map<?, ?> nested ? nested : json);
        if (config.optional("barrier", Fields.ANY) instanceof Map<?, ?> barrier
                && "broadcast".equals(barrier.get("delivery"))) {
            throw broadcastError();
        }
        Duration own = Objects.requireNonNullElse(config.optional("visibility", Fields.DURATION), DEFAULT_VISIBILITY);
        return new Settings(visibility == null ? own : visibility, config.optional("retry", Fields.ANY) != null);
    }

    boolean isQueue() {
        return path.startsWith("/v1/queues/");
    }

    InvalidException broadcastError() {
        return new InvalidException(
                path + " broadcasts its messages without receipts; read them with receiveBroadcast");
    }

    /** Builds an {@code ack}, {@code nack} or {@code renew}. */
    Call settle(String verb, List<String> receipts) {
        return Call.post(path + "/" + verb).json(new Requests.Receipts().receipts(receipts));
    }

    /** Builds the call that returns deliveries at once, without counting a failure. */
    Call requeue(List<String> receipts) {
        return settle("nack", receipts).query("count", false).query("delay", Duration.ZERO);
    }
}
