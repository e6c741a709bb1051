package coracle.client;

import coracle.client.errors.InvalidException;
import coracle.client.internal.Arguments;
import coracle.client.internal.concurrent.Durations;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/** A setting of a watch or of a topic stream. */
public final class WatchOption {
    private final Consumer<Settings> change;

    /** The options of one stream. */
    static final class Settings {
        Duration heartbeat = Duration.ofSeconds(5);

        @Nullable
        Long after;

        @Nullable
        String from;
    }

    private WatchOption(Consumer<Settings> change) {
        this.change = change;
    }

    /** Starts after a revision instead of with a snapshot. For a topic, it is the {@code after} of an earlier update. */
    public static WatchOption after(long position) {
        return new WatchOption(settings -> settings.after = position);
    }

    /** Starts with what happens after the first {@code Synced} update. This is the default for a topic. */
    public static WatchOption fromNow() {
        return new WatchOption(settings -> settings.from = "new");
    }

    /** Starts with a topic's oldest retained message. */
    public static WatchOption fromFirst() {
        return new WatchOption(settings -> settings.from = "first");
    }

    /** Starts with a topic's newest message. */
    public static WatchOption fromLast() {
        return new WatchOption(settings -> settings.from = "last");
    }

    /** Starts with a topic's first message at or after {@code time}. */
    public static WatchOption from(Instant time) {
        String text = Arguments.required("the time", time)
                .truncatedTo(ChronoUnit.MILLIS)
                .toString();
        return new WatchOption(settings -> settings.from = text);
    }

    /** Sets the server's heartbeat interval, 5 s by default. After 2.5 intervals of silence, the stream fails over. */
    public static WatchOption heartbeat(Duration interval) {
        Duration checked = Durations.positive("the heartbeat", interval);
        return new WatchOption(settings -> settings.heartbeat = checked);
    }

    /** Like {@link #collect}, but rejects the options that only a topic stream takes. */
    static Settings collectForRevisions(WatchOption... options) {
        var settings = collect(options);
        if (settings.from != null && !settings.from.equals("new")) {
            throw new InvalidException(
                    "only a topic stream can start from " + settings.from + "; use after() or fromNow()");
        }
        return settings;
    }

    static Settings collect(WatchOption... options) {
        var settings = new Settings();
        for (WatchOption option : Arguments.required("the options", options)) {
            Arguments.required("an option", option).change.accept(settings);
        }
        if (settings.after != null && settings.from != null) {
            throw new InvalidException(
                    "a stream starts either after " + settings.after + " or from " + settings.from + "; pass only one");
        }
        return settings;
    }
}
