package coracle.client;

import coracle.client.errors.ClaimLostException;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.concurrent.PlatformThreads;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/**
 * The state of one receipt: how long it is valid, and whether it has been settled or lost. Its {@link DeliveryRenewer} has
 * the timer that ends it.
 */
final class Delivery {
    /** The application gets only its message, and a stack trace per job would cost more than the rest of its bookkeeping. */
    private static final ClaimLostException SETTLED = new ClaimLostException("the job has already been settled", null);

    private final String receipt;
    private final Cancellation ended = new Cancellation();
    private volatile Moment validUntil;
    private int settling;
    private boolean isSettled;
    private @Nullable ClaimLostException deferredLoss;
    private volatile boolean isRenewed = true;
    private volatile boolean isShared;
    private volatile Runnable beforeRenewal = () -> {};

    Delivery(String receipt, Moment validUntil) {
        this.receipt = receipt;
        this.validUntil = validUntil;
    }

    String receipt() {
        return receipt;
    }

    /** Is cancelled when the delivery is settled or lost. */
    Cancellation ended() {
        return ended;
    }

    synchronized boolean isSettled() {
        return isSettled;
    }

    synchronized boolean isSettling() {
        return settling > 0;
    }

    /** Records that the application may use the delivery without its {@link Job}. */
    void markShared() {
        isShared = true;
    }

    boolean isShared() {
        return isShared;
    }

    /** Sets a check that can call {@link #stopRenewing}. */
    void setBeforeRenewal(Runnable check) {
        beforeRenewal = check;
    }

    /** Lets the delivery time out, unless it is settled first. */
    void stopRenewing() {
        isRenewed = false;
    }

    boolean needsRenewal() {
        if (isRenewed) {
            beforeRenewal.run();
        }
        return isRenewed;
    }

    Duration validFor() {
        if (ended.isCancelled()) {
            return Duration.ZERO;
        }
        // Zero is final, so it has to wait for a renewal that is being applied.
        Duration left = validUntil.remaining();
        return left.isZero() ? PlatformThreads.call(this::validUntil).remaining() : left;
    }

    synchronized Moment validUntil() {
        return validUntil;
    }

    /** Reads the clock, because the timer may not have run yet after a pause of the process. */
    boolean isOpen() {
        if (!ended.isCancelled() && validFor().isZero()) {
            PlatformThreads.run(this::expire);
        }
        return !ended.isCancelled();
    }

    synchronized void extend(Moment until) {
        // A late response must not revive a delivery that the application may have seen expire.
        validUntil = validUntil.hasPassed() ? validUntil : until;
    }

    private void expire() {
        lose("it could not be renewed within its visibility timeout");
    }

    void lose(String why) {
        var loss = new ClaimLostException("the delivery is lost, so another worker may have the message: " + why, null);
        synchronized (this) {
            // Our own acknowledgement also makes the receipt stale, so its response decides.
            if (settling > 0) {
                deferredLoss = loss;
                return;
            }
        }
        ended.cancel(loss);
    }

    /** Marks the start of a request that may settle the delivery. */
    synchronized void beginSettling() {
        settling++;
    }

    void endSettling(boolean hasSettled) {
        ClaimLostException reason;
        synchronized (this) {
            settling--;
            isSettled |= hasSettled;
            reason = isSettled ? SETTLED : settling == 0 ? deferredLoss : null;
        }
        if (reason != null) {
            ended.cancel(reason);
        }
    }
}
