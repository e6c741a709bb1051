package coracle.client.internal.stream;

import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.transport.Call;
import java.time.Duration;

/** Turns a stream into long polls while a proxy buffers it: the node ends each response after a few frames. */
final class FrameLimit {
    /** The frame {@code synced}, and one more. */
    private static final int MIN_FRAMES = 2;

    /** Heartbeats use up the frames that a snapshot does not need. */
    private static final Duration FILLING_HEARTBEAT = Duration.ofSeconds(1);

    /** Such a pause between two frames of one response shows that the first was not held back. */
    private static final Duration UNBUFFERED_PAUSE = Duration.ofMillis(500);

    private final Duration heartbeat;
    private boolean isBuffered;
    private boolean isApplied;
    private int frames = MIN_FRAMES;
    private boolean hasFrames;
    private boolean isInSnapshot;

    FrameLimit(Duration heartbeat) {
        this.heartbeat = heartbeat;
    }

    /** Sets the heartbeat and the limit of a new connection. */
    Call prepare(Call call) {
        isApplied = isBuffered;
        hasFrames = false;
        isInSnapshot = false;
        call.query("heartbeat", isApplied && frames > MIN_FRAMES ? FILLING_HEARTBEAT : heartbeat);
        return isApplied ? call.query("limit", frames).buffered(silence()) : call;
    }

    /** Whether the current connection has a limit. */
    boolean isApplied() {
        return isApplied;
    }

    /** Returns after how long a silent connection is dead. */
    Duration silence() {
        Duration usual = Durations.max(heartbeat.multipliedBy(5).dividedBy(2), Duration.ofSeconds(1));
        return isApplied ? usual.plus(FILLING_HEARTBEAT.multipliedBy(frames - MIN_FRAMES)) : usual;
    }

    void noteBuffered() {
        isBuffered = true;
    }

    /** Records a frame for which the reader has waited this long. */
    void noteFrame(Duration waited, boolean isPartialSnapshot) {
        isBuffered &= !hasFrames || waited.compareTo(UNBUFFERED_PAUSE) <= 0;
        hasFrames = true;
        isInSnapshot = isPartialSnapshot;
    }

    /** Records that the limit has ended a response. A snapshot cannot be resumed, so it has to fit into one. */
    void noteReached() {
        frames = isInSnapshot ? frames * 2 : MIN_FRAMES;
    }
}
