package coracle.client.internal.concurrent;

import java.time.Duration;
import java.time.InstantSource;
import java.util.concurrent.TimeUnit;

/**
 * A point in time on both the monotonic clock and the wall clock.
 *
 * <p>The monotonic clock stands still while the machine is suspended, and the wall clock can be set back. A moment has
 * therefore passed as soon as it has passed on either clock.
 */
public record Moment(InstantSource wallClock, long nanos, long wallMillis) {
    /** Longer than any real wait, and short enough for arithmetic in nanoseconds. */
    public static final Duration FOREVER = Duration.ofDays(36_500);

    public static Moment now(InstantSource wallClock) {
        return new Moment(wallClock, System.nanoTime(), wallClock.millis());
    }

    public Moment plus(Duration duration) {
        Duration bounded = Durations.min(duration, FOREVER);
        return new Moment(wallClock, nanos + bounded.toNanos(), wallMillis + bounded.toMillis());
    }

    /** Returns the time until this moment, or zero if it has passed. */
    public Duration remaining() {
        long wall = TimeUnit.MILLISECONDS.toNanos(wallMillis - wallClock.millis());
        return Duration.ofNanos(Math.max(0, Math.min(nanos - System.nanoTime(), wall)));
    }

    public boolean hasPassed() {
        return remaining().isZero();
    }

    /** Returns the moment that is the earlier of the two on each clock, so it passes as soon as either does. */
    public Moment orEarlier(Moment other) {
        long earlier = other.nanos - nanos < 0 ? other.nanos : nanos;
        return new Moment(wallClock, earlier, Math.min(wallMillis, other.wallMillis));
    }

    public Moment orLater(Moment other) {
        return other.remaining().compareTo(remaining()) > 0 ? other : this;
    }
}
