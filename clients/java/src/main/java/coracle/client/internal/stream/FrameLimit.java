package coracle.client.internal.stream;

import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.transport.Call;
import java.lang.System.Logger.Level;
import java.time.Duration;

/** Turns a stream into long polls while a proxy buffers it: the node ends each response after a few frames. */
final class FrameLimit {
    /** The frame {@code synced}, and one more. */
    private static final int MIN_FRAMES = 2;

    /** Heartbeats use up the frames that a snapshot does not need. */
    private static final Duration FILLING_HEARTBEAT = Duration.ofSeconds(1);

    /** How long a stream polls after each consecutive attempt to stream that was held back. */
    private static final int[] POLLING_SECONDS = {2, 8, 32, 60};

    private final Duration heartbeat;
    private long pollsUntilNanos = System.nanoTime();
    private int timesHeldBack;
    private boolean isApplied;
    private int frames = MIN_FRAMES;
    private boolean isInSnapshot;

    FrameLimit(Duration heartbeat) {
        this.heartbeat = heartbeat;
    }

    /** Sets the heartbeat and the limit of a new connection. */
    Call prepare(Call call) {
        isApplied = frames > MIN_FRAMES || System.nanoTime() - pollsUntilNanos < 0;
        isInSnapshot = false;
        call.query("heartbeat", isApplied && frames > MIN_FRAMES ? FILLING_HEARTBEAT : heartbeat);
        return isApplied
                ? call.query("limit", frames).header("Coracle-Catch-Up", "true").buffered(silence())
                : call;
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

    /** A slow response looks the same as a buffering proxy, so polling does not last. */
    void noteBuffered() {
        int seconds = POLLING_SECONDS[Math.min(timesHeldBack, POLLING_SECONDS.length - 1)];
        pollsUntilNanos = System.nanoTime() + Duration.ofSeconds(seconds).toNanos();
        timesHeldBack++;

        if (timesHeldBack == 2) {
            Engine.LOG.log(
                    Level.WARNING,
                    "a stream is held back, so it polls and may fall behind; turn off response buffering in the proxy");
        }
    }

    void noteFrame(String type, boolean isPartialSnapshot) {
        if (!isApplied && (type.equals("synced") || type.equals("summary"))) {
            timesHeldBack = 0;
        }
        isInSnapshot = isPartialSnapshot;
    }

    /** Records that the limit has ended a response. A snapshot cannot be resumed, so it has to fit into one. */
    void noteReached() {
        frames = isInSnapshot ? frames * 2 : MIN_FRAMES;
    }
}
