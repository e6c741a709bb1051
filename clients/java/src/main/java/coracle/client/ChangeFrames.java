package coracle.client;

import coracle.client.generated.Model;
import coracle.client.internal.Context;
import coracle.client.internal.json.Fields;
import coracle.client.internal.stream.ResumableStream;
import coracle.client.internal.transport.Call;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** Interprets the frames of a watch. A snapshot is passed on only when all its parts have arrived. */
sealed class ChangeFrames<I> implements ResumableStream.Frames<Update<I>> permits ServiceFrames {
    private final Supplier<Call> request;
    private final Function<Map<?, ?>, I> decoder;
    private final List<I> partialSnapshot = new ArrayList<>();
    private @Nullable Long after;
    private boolean wantsSnapshot;
    private boolean hasSeenRestore;

    ChangeFrames(Supplier<Call> request, Function<Map<?, ?>, I> decoder, WatchOption.Settings settings) {
        this.request = request;
        this.decoder = decoder;
        after = settings.after;
        wantsSnapshot = settings.from == null;
    }

    static <I> Watch<Update<I>> watch(
            Context context, Supplier<Call> request, Function<Map<?, ?>, I> decoder, WatchOption... options) {
        var settings = WatchOption.collectForRevisions(options);
        return new Watch<>(context, new ChangeFrames<>(request, decoder, settings), settings.heartbeat);
    }

    @Override
    public Call resume() {
        partialSnapshot.clear();
        return request.get()
                .query("after", after)
                .query("initial", after == null && !wantsSnapshot ? "false" : null)
                .query("on_gap", hasSeenRestore ? "snapshot" : null);
    }

    @Override
    public Optional<Update<I>> read(String type, Fields frame) {
        return switch (type) {
            case "snapshot" -> snapshot(frame);
            case "change" -> change(frame);
            case "gap" -> {
                startOver();
                partialSnapshot.clear();
                yield Optional.of(
                        new Update.Gap<>(frame.required("from", Fields.LONG), frame.required("to", Fields.LONG)));
            }
            case "synced" -> Optional.of(new Update.Synced<>(advance(frame)));
            case "progress" -> {
                advance(frame);
                yield Optional.empty();
            }
            default -> Optional.empty();
        };
    }

    private Optional<Update<I>> snapshot(Fields frame) {
        startOver();
        partialSnapshot.addAll(frame.list("items", Fields.struct(decoder)));
        if (frame.flag("more")) {
            return Optional.empty();
        }
        var whole = new Update.Snapshot<>(advance(frame), List.copyOf(partialSnapshot));
        partialSnapshot.clear();
        return Optional.of(whole);
    }

    private Optional<Update<I>> change(Fields frame) {
        if (after != null && frame.required("revision", Fields.LONG) <= after) {
            return Optional.empty();
        }
        return Optional.of(new Update.Change<>(
                advance(frame),
                frame.required("time", Fields.INSTANT),
                frame.list("events", Fields.struct(Model.Event::fromJson))));
    }

    /** Forgets the position. Resuming after a gap or half a snapshot would lose items. */
    private void startOver() {
        after = null;
        wantsSnapshot = true;
    }

    private long advance(Fields frame) {
        long revision = frame.required("revision", Fields.LONG);
        after = after == null ? revision : Math.max(after, revision);
        return revision;
    }

    @Override
    public Update<I> reconnecting(String detail) {
        return new Update.Reconnecting<>(detail);
    }

    @Override
    public Optional<Update<I>> forgetPosition() {
        Long last = after;
        startOver();
        return last == null ? Optional.empty() : Optional.of(new Update.Gap<>(last, 0));
    }

    @Override
    public boolean recoverFromRestore() {
        boolean isNews = !hasSeenRestore;
        hasSeenRestore = true;
        return isNews;
    }
}
