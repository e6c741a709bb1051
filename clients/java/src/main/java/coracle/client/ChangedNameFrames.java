package coracle.client;

import coracle.client.generated.Model;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.json.Fields;
import coracle.client.internal.stream.ResumableStream;
import coracle.client.internal.transport.Call;
import java.time.Duration;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/** Interprets the frames of a stream of changed names. */
final class ChangedNameFrames implements ResumableStream.Frames<ChangesUpdate> {
    private final EventFilter filter;
    private final Duration interval;
    private @Nullable Long after;

    private ChangedNameFrames(EventFilter filter, Duration interval, @Nullable Long after) {
        this.filter = Arguments.required("the filter", filter);
        this.interval = Arguments.required("the interval", interval);
        this.after = after;
    }

    static Watch<ChangesUpdate> watch(Context context, EventFilter filter, Duration interval, WatchOption... options) {
        var settings = WatchOption.collectForRevisions(options);
        return new Watch<>(context, new ChangedNameFrames(filter, interval, settings.after), settings.heartbeat);
    }

    @Override
    public Call resume() {
        return Call.get("/v1/changes")
                .queries(filter.parameters)
                .query("interval", interval)
                .query("after", after);
    }

    @Override
    public Optional<ChangesUpdate> read(String type, Fields frame) {
        return switch (type) {
            case "changed" ->
                Optional.of(new ChangesUpdate.Changed(
                        advance(frame, "revision"),
                        frame.list("changes", Fields.struct(Model.ChangedNames::fromJson))));
            case "gap" -> Optional.of(new ChangesUpdate.Gap(frame.required("from", Fields.LONG), advance(frame, "to")));
            case "synced" -> Optional.of(new ChangesUpdate.Synced(advance(frame, "revision")));
            case "progress" -> {
                advance(frame, "revision");
                yield Optional.empty();
            }
            default -> Optional.empty();
        };
    }

    private long advance(Fields frame, String field) {
        long position = frame.required(field, Fields.LONG);
        after = position;
        return position;
    }

    @Override
    public Optional<ChangesUpdate> forgetPosition() {
        Long last = after;
        after = null;
        return last == null ? Optional.empty() : Optional.of(new ChangesUpdate.Gap(last, 0));
    }

    @Override
    public ChangesUpdate reconnecting(String detail) {
        return new ChangesUpdate.Reconnecting(detail);
    }
}
