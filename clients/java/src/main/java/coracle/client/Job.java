package coracle.client;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.errors.ClaimLostException;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.Arguments;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Fields;
import coracle.client.internal.transport.Call;
import java.lang.System.Logger.Level;
import java.lang.ref.Reference;
import java.lang.ref.WeakReference;
import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/**
 * A received message. Its visibility timeout is renewed in the background until it is settled.
 *
 * @param <M> the full message: {@link Model.QueueMessage} or {@link Model.TopicDelivery}
 */
public final class Job<M> implements AutoCloseable {
    /** The server rejects a longer reason. */
    private static final int MAX_REASON_BYTES = 512;

    /** The decoded message, with the fields that queues and subscriptions have in common. */
    record Content<M>(
            M message,
            String receipt,
            Value value,
            Map<String, String> headers,
            long deliveries,
            @Nullable String topic,
            @Nullable Long seq,
            @Nullable String traceparent) {
        static <M> Content<M> of(Map<?, ?> json, Function<Map<?, ?>, M> decoder) {
            var fields = new Fields(json);
            return new Content<>(
                    decoder.apply(json),
                    fields.required("receipt", Fields.STRING),
                    Objects.requireNonNullElse(fields.value(), Value.of(new byte[0])),
                    fields.map("headers", Fields.STRING),
                    Objects.requireNonNullElse(fields.optional("deliveries", Fields.LONG), 1L),
                    fields.optional("topic", Fields.STRING),
                    fields.optional("seq", Fields.LONG),
                    fields.optional("traceparent", Fields.STRING));
        }
    }

    private final Source<M> source;
    private final Delivery delivery;
    private final Content<M> content;
    /** Is cancelled when the worker tells an asynchronous handler to stop. */
    private final Cancellation stopRequest = new Cancellation();

    private volatile boolean mayNoticeStop;

    Job(Source<M> source, Delivery delivery, Content<M> content) {
        this.source = source;
        this.delivery = delivery;
        this.content = content;
    }

    /** Returns the whole message, including its ID and all {@code items} of a barrier queue's batch. */
    public M message() {
        keepWhenDropped();
        return content.message();
    }

    public Value value() {
        return content.value();
    }

    /** Returns the value as UTF-8 text. */
    public String text() {
        return value().text();
    }

    /** Returns the topic to which the message was published, or nothing if it was sent to a queue. */
    public Optional<String> topic() {
        return Optional.ofNullable(content.topic());
    }

    /** Returns the message's sequence number in its {@link #topic}. */
    public OptionalLong seq() {
        Long seq = content.seq();
        return seq == null ? OptionalLong.empty() : OptionalLong.of(seq);
    }

    /** Returns the W3C trace context of the call that sent or published the message, if that was traced. */
    public Optional<String> traceparent() {
        return Optional.ofNullable(content.traceparent());
    }

    public Map<String, String> headers() {
        return content.headers();
    }

    /** Returns how often the message has been delivered, including this time. */
    public long deliveries() {
        return content.deliveries();
    }

    /** Returns how long the delivery is certain to last without another renewal, or zero if it has ended. */
    public Duration validFor() {
        return delivery.validFor();
    }

    /**
     * Checks the delivery without a request.
     *
     * @throws ClaimLostException if it was lost or settled, or if its asynchronous handler has to stop
     */
    public void check() {
        if (!delivery.isOpen()) {
            throw new ClaimLostException(
                    Objects.requireNonNull(delivery.ended().reason()).getMessage(), null);
        }
        RuntimeException stop = stopRequest.reason();
        if (stop != null) {
            mayNoticeStop = true;
            throw new ClaimLostException("the handler has to stop: " + stop.getMessage(), stop);
        }
    }

    /** Returns a future that completes when {@link #check} starts to throw. */
    public CompletableFuture<Void> lost() {
        mayNoticeStop = true;
        keepWhenDropped();
        return source.context().observe(() -> {
            var lost = new CompletableFuture<Void>();
            delivery.ended().onCancel(reason -> lost.complete(null));
            stopRequest.onCancel(reason -> lost.complete(null));
            return lost;
        });
    }

    /** Removes the message. Fails with {@code receipt_stale} if the delivery was lost. An interrupt does not cancel this. */
    public void ack() {
        source.context().join(() -> settle(ackCall()));
    }

    public CompletableFuture<Void> ackAsync() {
        return source.context().observe(() -> settle(ackCall()));
    }

    /** Counts a failure, and redelivers the message after {@code delay}, or according to the queue's {@code retry} if it is null. */
    public void nack(String reason, @Nullable Duration delay) {
        source.context().join(() -> settle(nackCall(reason, delay)));
    }

    public CompletableFuture<Void> nackAsync(String reason, @Nullable Duration delay) {
        return source.context().observe(() -> settle(nackCall(reason, delay)));
    }

    /** Redelivers the message after {@code delay}, without counting this delivery. */
    public void postpone(Duration delay) {
        source.context().join(() -> settle(postponeCall(delay)));
    }

    public CompletableFuture<Void> postponeAsync(Duration delay) {
        return source.context().observe(() -> settle(postponeCall(delay)));
    }

    /** Makes the message a dead letter now, without further deliveries. */
    public void reject(String reason) {
        source.context().join(() -> settle(nackCall(reason, null).flag("fatal", true)));
    }

    public CompletableFuture<Void> rejectAsync(String reason) {
        return source.context().observe(() -> settle(nackCall(reason, null).flag("fatal", true)));
    }

    /** Requeues the message without counting a failure, unless it was already settled or lost. */
    @Override
    public void close() {
        source.context().join(this::requeue);
    }

    public CompletableFuture<Void> closeAsync() {
        return source.context().observe(this::requeue);
    }

    /** The application can go on with only the receipt or the future from {@link #lost}. */
    private void keepWhenDropped() {
        delivery.markShared();
        Reference.reachabilityFence(this);
    }

    /** Returns a copy to which only the application refers. Dropping it requeues the message, unless it is shared. */
    Job<M> handOut() {
        var copy = new Job<>(source, delivery, content);
        var reference = new WeakReference<>(copy);
        delivery.setBeforeRenewal(() -> {
            if (reference.refersTo(null) && !delivery.isShared() && !delivery.isSettling()) {
                Engine.LOG.log(Level.WARNING, this + " was dropped without being settled or closed, and is requeued");
                delivery.stopRenewing();
                requeue();
            }
        });
        return copy;
    }

    /**
     * Runs an asynchronous handler, and passes {@code stop} on to it. A cancelled stage no longer shows when its work
     * ends, so the stage is cancelled only once the delivery has ended.
     */
    CompletableFuture<?> runAsync(Function<Job<M>, ? extends CompletionStage<?>> handler, Cancellation stop) {
        Engine engine = source.context().engine();
        var giveUp = new Cancellation();
        stop.onCancel(reason -> {
            stopRequest.cancel(reason);
            delivery.ended().onCancel(giveUp::cancel);
        });
        Runnable detach = engine.background().onCancel(reason -> delivery.lose(reason.getMessage()));
        return Futures.<Object>cancellable(engine.scheduler().bursts(), stop, giveUp, () -> handler.apply(this))
                .whenComplete((value, error) -> detach.run())
                .thenRun(() -> {
                    // A handler that saw the request may have stopped early.
                    if (mayNoticeStop) {
                        stopRequest.check();
                    }
                });
    }

    Delivery delivery() {
        return delivery;
    }

    Requests.Operation ackOperation() {
        return source.ack().get().op("ack").receipt(delivery.receipt());
    }

    private Call ackCall() {
        return source.settle("ack", List.of(delivery.receipt()));
    }

    private Call postponeCall(Duration delay) {
        return nackCall("postponed", Arguments.required("the delay", delay)).query("count", false);
    }

    Call nackCall(String reason, @Nullable Duration delay) {
        // A reason is often an exception's message, which can have any length and any characters.
        int[] shown = Arguments.required("the reason", reason)
                .codePoints()
                .limit(MAX_REASON_BYTES)
                .map(point ->
                        Character.isISOControl(point) || Character.getType(point) == Character.SURROGATE ? ' ' : point)
                .toArray();
        // The encoder stops before the first character that does not fit.
        var text = CharBuffer.wrap(new String(shown, 0, shown.length));
        UTF_8.newEncoder().encode(text, ByteBuffer.allocate(MAX_REASON_BYTES), true);
        return source.settle("nack", List.of(delivery.receipt()))
                .query("reason", text.flip().toString())
                .query("delay", delay);
    }

    CompletableFuture<Void> requeue() {
        return requeue(open -> settle(source.requeue(List.of(open.receipt()))));
    }

    /** Requeues the message with {@code send}, unless the delivery has ended. */
    CompletableFuture<Void> requeue(Function<Delivery, CompletableFuture<Void>> send) {
        if (!delivery.isOpen()) {
            return completedFuture(null);
        }
        return Futures.recover(send.apply(delivery), error -> {
            boolean isStale = error instanceof ClaimLostException || DeliveryRenewer.isStale(error);
            return isStale ? completedFuture(null) : failedFuture(error);
        });
    }

    /** Sends a call that ends the delivery. Renewals stop even if it fails, so the message then times out. */
    CompletableFuture<Void> settle(Call call) {
        delivery.beginSettling();
        Reference.reachabilityFence(this);
        return source.context()
                .cleanUp(call)
                .thenAccept(response -> response.decode(Model.SettledMany::fromJson))
                .whenComplete((value, error) -> delivery.endSettling(true));
    }

    @Override
    public String toString() {
        return "Job[" + source.path() + ", " + value() + "]";
    }
}
