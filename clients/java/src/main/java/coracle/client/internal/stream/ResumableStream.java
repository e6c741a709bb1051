package coracle.client.internal.stream;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.errors.Effect;
import coracle.client.errors.ProtocolException;
import coracle.client.errors.TlsException;
import coracle.client.generated.ErrorCode;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Backoff;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Fields;
import coracle.client.internal.json.Json;
import coracle.client.internal.transport.AttemptFailure;
import coracle.client.internal.transport.BufferedStreamException;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.ClusterId;
import coracle.client.internal.transport.Failures;
import coracle.client.internal.transport.Response;
import coracle.client.internal.transport.Rotation;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/** Reads a stream of JSON frames, and resumes it from its last position on any node when the connection ends. */
public final class ResumableStream<U> {
    /** Interprets the frames of one kind of stream, and tracks where to resume. */
    public interface Frames<U> {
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

    private static final Duration COPY_HEARTBEAT = Duration.ofSeconds(5);
    private static final String SWITCHED = "the client has switched to another cluster";

    private final Context context;
    private final Frames<U> frames;
    private final FrameLimit limit;
    private final Cancellation stop;
    private final Backoff backoff = new Backoff();
    private volatile @Nullable Response connection;
    private volatile Runnable stopListening = () -> {};
    private Duration pause = Duration.ZERO;
    private boolean hasConnected;
    /** Whether the connection has sent all that it had at its start. Only then may it be quiet. */
    private boolean hasCaughtUp;
    /** Whether the reader knows that the stream has caught up, and has seen no failure since. */
    private boolean hasReportedSync;

    private boolean mayReauthenticate = true;
    /** The cluster to which the position refers. */
    private ClusterId source = ClusterId.UNKNOWN;

    private volatile boolean outlastsRejections;

    public ResumableStream(Context context, Frames<U> frames, Duration heartbeat, Cancellation stop) {
        this.context = context;
        this.frames = frames;
        limit = new FrameLimit(heartbeat);
        this.stop = stop;
        stop.onCancel(reason -> disconnect());
    }

    /** Feeds a local copy from a stream, until {@code apply} yields a result or anything fails. Then it disconnects. */
    public static <U, T> CompletableFuture<T> follow(
            Context context, Frames<U> frames, Cancellation stop, Function<U, CompletableFuture<Optional<T>>> apply) {
        var finished = new Cancellation();
        return stop.orElse(finished, either -> {
            var stream = new ResumableStream<>(context, frames, COPY_HEARTBEAT, either);
            stream.outlastRejections();
            return Futures.repeat(() -> stream.next().thenCompose(apply))
                    .whenComplete(
                            (result, error) -> finished.cancel(new CancellationException("the stream has ended")));
        });
    }

    /** Makes the stream wait without a limit for rejected credentials to be replaced. */
    public void outlastRejections() {
        outlastsRejections = true;
    }

    private boolean awaitsCredentials(RuntimeException error) {
        Rotation rotation = context.transport().rotation();
        return outlastsRejections ? rotation.canFix(error) : rotation.mayFixSoon(error);
    }

    /** Returns the next update. Only one call may be pending. A failure is final. */
    public CompletableFuture<U> next() {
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
        Call call = limit.prepare(frames.resume()).flag("watch", true).header("Accept", "application/x-ndjson");
        hasCaughtUp = false;

        return Futures.then(
                ready.thenCompose(_ -> context.transport().open(context.traced(call), context.timeout(), stop)),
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
                        hasReportedSync = false;
                        return completedFuture(frames.forgetPosition());
                    }
                    return completedFuture(Optional.empty());
                },
                error -> {
                    if (error instanceof BufferedStreamException) {
                        return completedFuture(continueBuffered());
                    }

                    hasReportedSync = false;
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
        return Futures.then(
                nextLine(open, !hasCaughtUp && !limit.isApplied()), line -> interpret(open, line), error -> {
                    // Stopping closes the connection, which is no outage to report.
                    stop.check();
                    if (error instanceof BufferedStreamException) {
                        return completedFuture(continueBuffered());
                    }
                    return error instanceof AttemptFailure failure
                            ? completedFuture(reconnect(
                                    open, !hasLeftSource(), failure.error().getMessage()))
                            : failedFuture(error);
                });
    }

    private CompletableFuture<byte[]> nextLine(Response open, boolean isDue) {
        return Objects.requireNonNull(open.lines()).next(context.scheduler(), limit.silence(), isDue, stop);
    }

    private CompletableFuture<Optional<U>> interpret(Response open, byte[] line) {
        var frame = new Fields(Json.parseObject(line)
                .orElseThrow(() -> new ProtocolException(
                        open.call() + ": a line of the stream is not a JSON object; check any proxy in between",
                        Effect.NONE)));
        String type = frame.required("type", Fields.STRING);

        if (type.equals("bye") && limit.isApplied() && "limit".equals(frame.optional("reason", Fields.STRING))) {
            limit.noteReached();
            // Reading the end of the response keeps the connection.
            return nextLine(open, false).handle((rest, end) -> continueSilently());
        }

        limit.noteFrame(type, type.equals("snapshot") && frame.flag("more"));
        return completedFuture(
                switch (type) {
                    case "lagged" -> reconnect(open, false, "the client read too slowly");
                    case "bye" ->
                        reconnect(open, true, "the node ended the stream: " + frame.optional("reason", Fields.STRING));
                    case "error" -> afterError(open, frame.required("problem", Fields.struct(AttemptFailure::ofFrame)));
                    default -> pass(type, frame);
                });
    }

    private Optional<U> pass(String type, Fields frame) {
        backoff.reset();
        mayReauthenticate = true;
        boolean isSynced = type.equals("synced");
        boolean isRepeated = isSynced && hasReportedSync;
        hasCaughtUp |= isSynced || type.equals("summary");
        hasReportedSync = isSynced || (hasReportedSync && !type.equals("gap"));
        return frames.read(isRepeated ? "progress" : type, frame);
    }

    private Optional<U> continueBuffered() {
        limit.noteBuffered();
        return continueSilently();
    }

    /** Makes the next connection continue this one, at once and unnoticed by the reader. */
    private Optional<U> continueSilently() {
        disconnect();
        pause = Duration.ZERO;
        return Optional.empty();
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
        hasReportedSync = false;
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
