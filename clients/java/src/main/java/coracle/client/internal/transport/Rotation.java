package coracle.client.internal.transport;

import coracle.client.errors.ProblemException;
import java.time.Duration;

/** Lets background work outlast credentials that are revoked before their replacement is in the file. */
public final class Rotation {
    /** The pause between attempts with rejected credentials. */
    public static final Duration POLL = Duration.ofSeconds(1);

    private static final Duration GRACE = Duration.ofSeconds(10);

    private enum State {
        /** No request has been accepted yet, so a rejection is a configuration error. */
        UNTRIED,
        ACCEPTED,
        REJECTED
    }

    private final boolean isFromFile;
    private State state = State.UNTRIED;
    private long rejectedAtNanos;

    /** {@code isFromFile} is whether the token, password or certificate that identifies the client can be replaced. */
    Rotation(boolean isFromFile) {
        this.isFromFile = isFromFile;
    }

    synchronized void noteAccepted() {
        state = State.ACCEPTED;
    }

    /** Whether the error is a 401 that other contents of the files can end, however late. */
    public boolean canFix(RuntimeException error) {
        return isFromFile && Failures.visible(error) instanceof ProblemException problem && problem.status() == 401;
    }

    boolean isFromFile() {
        return isFromFile;
    }

    /** Whether the error is a 401, and workers and streams should still wait for other credentials. */
    public synchronized boolean mayFixSoon(RuntimeException error) {
        if (!canFix(error)) {
            return false;
        }
        if (state == State.ACCEPTED) {
            state = State.REJECTED;
            rejectedAtNanos = System.nanoTime();
        }
        return state == State.REJECTED && System.nanoTime() - rejectedAtNanos < GRACE.toNanos();
    }
}
