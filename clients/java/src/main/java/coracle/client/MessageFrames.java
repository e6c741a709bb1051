package coracle.client;

import coracle.client.generated.Model;
import coracle.client.internal.json.Fields;
import coracle.client.internal.stream.ResumableStream;
import coracle.client.internal.transport.Call;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/** Interprets the frames of a topic stream, whose position is each frame's {@code after}. */
final class MessageFrames implements ResumableStream.Frames<TopicUpdate> {
    private final String path;
    private final String from;
    private @Nullable Long after;

    MessageFrames(String path, WatchOption.Settings settings) {
        this.path = path;
        from = Objects.requireNonNullElse(settings.from, "new");
        after = settings.after;
    }

    @Override
    public Call resume() {
        return after == null
                ? Call.get(path).query("from", from)
                : Call.get(path).query("after", after);
    }

    @Override
    public Optional<TopicUpdate> read(String type, Fields frame) {
        return switch (type) {
            case "change" ->
                after != null && frame.required("after", Fields.LONG) <= after
                        ? Optional.empty()
                        : Optional.of(new TopicUpdate.Messages(
                                advance(frame), frame.list("events", Fields.struct(Model.TopicMessage::fromJson))));
            case "gap" -> {
                var gap = new TopicUpdate.Gap(frame.required("from", Fields.LONG), frame.required("to", Fields.LONG));
                // The cluster was recreated, so its positions start lower.
                if (gap.to() < gap.from()) {
                    after = gap.to();
                }
                yield Optional.of(gap);
            }
            case "synced" -> Optional.of(new TopicUpdate.Synced(advance(frame)));
            case "progress" -> {
                advance(frame);
                yield Optional.empty();
            }
            default -> Optional.empty();
        };
    }

    private long advance(Fields frame) {
        long position = frame.required("after", Fields.LONG);
        after = after == null ? position : Math.max(after, position);
        return position;
    }

    @Override
    public Optional<TopicUpdate> forgetPosition() {
        Long last = after;
        after = null;
        return last == null ? Optional.empty() : Optional.of(new TopicUpdate.Gap(last, 0));
    }

    @Override
    public TopicUpdate reconnecting(String detail) {
        return new TopicUpdate.Reconnecting(detail);
    }
}
