package coracle.client;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.errors.Effect;
import coracle.client.errors.ProtocolException;
import coracle.client.errors.TlsException;
import coracle.client.generated.ErrorCode;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Backoff;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Fields;
import coracle.client.internal.json.Json;
import coracle.client.internal.transport.AttemptFailure;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.ClusterId;
import coracle.client.internal.transport.Failures;
import coracle.client.internal.transport.Response;
import coracle.client.internal.transport.Rotation;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/** Reads a stream of JSON frames, and resumes it from its last position on any node when the connection ends. */
final class ResumableStream<U> {
    /** Interprets the frames of one kind of stream, and tracks where to resume. */
    interface Frames<U> {
        /** Builds the request for a new connection. */
        Call resume();

        /** Returns the update for a frame, if it yields one. */
        Optional<U> read(String type, Fields frame);

        U reconnecting(String detail);

        /** Forgets a position that belongs to another cluster. Returns the gap, if there was a position. */
        default Optional<U> forgetPosition() {
            return Optional.empty();
        }

        /** Handles a position from before a restore. Returns whether {@link #resume} can now succeed. */
        default boolean recoverFromRestore() {
            return false;
        }
    }

    private static final String SWITCHED = "the client has switched to another cluster";

    private final Context context;
    private final Frames<U> frames;
    private final Duration heartbeat;
    private final Cancellation stop;
    private final Backoff backoff = new Backoff();
    private volatile @Nullable Response connection;
    private volatile Runnable stopListening = () -> {};
    private Duration pause = Duration.ZERO;
    private boolean hasConnected;
    private boolean mayReauthenticate = true;
    /** The cluster to which the position refers. */
    private ClusterId source = ClusterId.UNKNOWN;

    private volatile boolean outlastsRejections;

    ResumableStream(Context context, Frames<U> frames, Duration heartbeat, Cancellation stop) {
        this.context = context;
        this.frames = frames;
        this.heartbeat = heartbeat;
        this.stop = stop;
        stop.onCancel(reason -> disconnect());
    }

    /** Makes the stream wait without a limit for rejected credentials to be replaced. */
    void outlastRejections() {
        outlastsRejections = true;
    }

    private boolean awaitsCredentials(RuntimeException error) {
        Rotation rotation = context.transport().rotation();
        return outlastsRejections ? rotation.canFix(error) : rotation.mayFixSoon(error);
    }

    /** Returns the next update. Only one call may be pending. A failure is final. */
    CompletableFuture<U> next() {
        return Futures.repeat(() -> {
            stop.check();
            Response open = connection;
            if (open != null && hasLeftSource()) {
                return completedFuture(reconnect(open, false, SWITCHED));
            }
            return open == null ? connect() : read(open);
        });
    }

    private boolean hasLeftSource() {
        return source.conflictsWith(context.transport().cluster());
    }

    private CompletableFuture<Optional<U>> connect() {
        CompletableFuture<Void> ready =
                pause.isZero() ? completedFuture(null) : context.scheduler().sleep(pause, stop);
        Call call = frames.resume()
                .flag("watch", true)
                .query("heartbeat", heartbeat)
                .header("Accept", "application/x-ndjson");
        return Futures.then(
                ready.thenCompose(ignored -> context.transport().open(context.traced(call), context.timeout(), stop)),
                response -> {
                    connection = response;
                    var lines = response.lines();
                    if (lines != null) {
                        stopListening = context.transport().onSwitch(() -> lines.end(SWITCHED));
                    }
                    if (stop.isCancelled()) {
                        disconnect();
                    }
                    if (response.lines() == null
                            || !response.header("Content-Type").orElse("").contains("json")) {
                        throw new ProtocolException(response.describeUnexpected(), Effect.NONE);
                    }
                    hasConnected = true;
                    ClusterId previous = source;
                    source = response.cluster();
                    // A restored cluster recognizes an old position. Any other would take it for one of its own.
                    if (source.conflictsWith(previous) && source.epoch() <= previous.epoch()) {
                        disconnect();
                        return completedFuture(frames.forgetPosition());
                    }
                    return completedFuture(Optional.empty());
                },
                error -> {
                    pause = Failures.isDenied(error) ? Rotation.POLL : backoff.next();
                    if (Failures.hasCode(error, ErrorCode.EPOCH_CHANGED) && frames.recoverFromRestore()) {
                        return completedFuture(Optional.empty());
                    }
                    // The node may still count the broken connection toward the limit on streams.
                    boolean mayPass = Failures.hasCode(error, ErrorCode.LIMIT_REACHED)
                            || Failures.isOutage(error)
                            || awaitsCredentials(error)
                            || error instanceof TlsException
                            || error instanceof ProtocolException;
                    return hasConnected && mayPass
                            ? completedFuture(Optional.of(frames.reconnecting(error.getMessage())))
                            : failedFuture(error);
                });
    }

    private CompletableFuture<Optional<U>> read(Response open) {
        Duration silence = Durations.max(heartbeat.multipliedBy(5).dividedBy(2), Duration.ofSeconds(1));
        return Futures.then(
                Objects.requireNonNull(open.lines()).next(context.scheduler(), silence, stop),
                line -> completedFuture(interpret(open, line)),
                error -> error instanceof AttemptFailure failure
                        ? completedFuture(reconnect(
                                open, !hasLeftSource(), failure.error().getMessage()))
                        : failedFuture(error));
    }

    private Optional<U> interpret(Response open, byte[] line) {
        var frame = new Fields(Json.parseObject(line)
                .orElseThrow(() -> new ProtocolException(
                        open.call() + ": a line of the stream is not a JSON object; check any proxy in between",
                        Effect.NONE)));
        String type = frame.required("type", Fields.STRING);
        return switch (type) {
            case "lagged" -> reconnect(open, false, "the client read too slowly");
            case "bye" -> reconnect(
                    open, true, "the node ended the stream: " + frame.optional("reason", Fields.STRING));
            case "error" -> afterError(open, frame.required("problem", Fields.struct(AttemptFailure::ofFrame)));
            default -> {
                backoff.reset();
                mayReauthenticate = true;
                yield frames.read(type, frame);
            }
        };
    }

    private Optional<U> afterError(Response open, AttemptFailure failure) {
        // Reconnecting after a 401 logs in again, or fails for good.
        boolean mayPass = failure.next() != AttemptFailure.Next.GIVE_UP
                || (failure.status() == 401 && mayReauthenticate)
                || awaitsCredentials(failure)
                || (Failures.hasCode(failure, ErrorCode.EPOCH_CHANGED) && frames.recoverFromRestore());
        if (!mayPass) {
            throw failure.error();
        }
        mayReauthenticate &= failure.status() != 401;
        return reconnect(
                open,
                failure.next() == AttemptFailure.Next.OTHER_NODE,
                failure.error().getMessage());
    }

    private Optional<U> reconnect(Response open, boolean toOtherNode, String detail) {
        disconnect();
        if (toOtherNode) {
            context.transport().routes().failOver(open.route());
        }
        pause = backoff.next();
        return Optional.of(frames.reconnecting(detail));
    }

    private void disconnect() {
        Response open = connection;
        connection = null;
        stopListening.run();
        if (open != null && open.lines() != null) {
            open.lines().close();
        }
    }
}
