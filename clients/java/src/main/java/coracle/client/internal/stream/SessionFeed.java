package coracle.client.internal.stream;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.errors.ProblemException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.internal.Context;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Backoff;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Fields;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import coracle.client.internal.transport.Rotation;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/** Follows the changes of some sessions. Its updates are the pauses before the next frame is read. */
final class SessionFeed implements ResumableStream.Frames<Duration> {
    /** The sessions that have changed up to a revision. If the list is incomplete, any other may have changed too. */
    record Changes(long revision, List<String> ids, boolean isIncomplete) {}

    private final Context context;
    private final List<String> sessions;
    private final Consumer<Changes> listener;
    private final Backoff backoff = new Backoff();
    private @Nullable Long after;

    SessionFeed(Context context, List<String> sessions, @Nullable Long after, Consumer<Changes> listener) {
        this.context = context;
        this.sessions = sessions;
        this.after = after;
        this.listener = listener;
    }

    /** Reads until {@code stop}, or until the cluster rejects the stream. */
    CompletableFuture<Boolean> follow(Cancellation stop) {
        return Futures.repeat(() -> {
            var updates = ResumableStream.<Duration, Optional<Boolean>>follow(
                    context,
                    this,
                    stop,
                    pause -> pause.isZero()
                            ? completedFuture(Optional.empty())
                            : Futures.again(context.scheduler().sleep(pause, stop)));
            return Futures.recover(updates, error -> afterFailure(error, stop));
        });
    }

    private CompletableFuture<Optional<Boolean>> afterFailure(RuntimeException error, Cancellation stop) {
        stop.check();
        if (error instanceof ProblemException
                && !Failures.isTemporary(error)
                && !Failures.hasCode(error, ErrorCode.LIMIT_REACHED)
                && !context.transport().rotation().canFix(error)) {
            Engine.LOG.log(
                    Level.WARNING,
                    "only renewals detect a loss, because sessions cannot be watched: " + error.getMessage());
            return completedFuture(Optional.of(true));
        }
        after = null;
        return Futures.again(context.scheduler().sleep(Rotation.POLL.plus(backoff.next()), stop));
    }

    @Override
    public Call resume() {
        return Call.get("/v1/changes")
                .query("family", "sessions")
                .query("interval", LossChannel.INTERVAL)
                .header("Coracle-Sessions", String.join(",", sessions))
                .query("after", after);
    }

    @Override
    public Optional<Duration> read(String type, Fields frame) {
        return switch (type) {
            case "synced", "progress" -> report(frame, "revision", List.of(), false);
            case "gap" -> report(frame, "to", List.of(), true);
            case "changed" -> {
                for (var changed : frame.list("changes", Fields.struct(Model.ChangedNames::fromJson))) {
                    report(frame, "revision", changed.names(), false);
                }
                // Through a buffering proxy, each frame has its own request, so the node cannot keep the interval.
                yield Optional.of(LossChannel.INTERVAL.dividedBy(2));
            }
            default -> Optional.empty();
        };
    }

    private Optional<Duration> report(Fields frame, String field, List<String> ids, boolean isIncomplete) {
        long revision = frame.required(field, Fields.LONG);
        // A stream says nothing about the time before it started.
        listener.accept(new Changes(revision, ids, isIncomplete || after == null));
        after = revision;
        backoff.reset();
        return Optional.empty();
    }

    @Override
    public Duration reconnecting(String detail) {
        return Duration.ZERO;
    }

    @Override
    public Optional<Duration> forgetPosition() {
        after = null;
        return Optional.empty();
    }
}
