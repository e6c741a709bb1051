package coracle.spring;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import coracle.client.Claim;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/** The locks that are in use. Closing the client ends them, so Spring closes this first, which waits for them. */
public final class OpenHolds implements AutoCloseable {
    private static final Log LOG = LogFactory.getLog(OpenHolds.class);

    private final Duration timeout;
    private final Map<Claim, Thread> holders = new HashMap<>();
    private boolean isClosing;
    private boolean isClosed;

    /** The timeout limits the wait in {@link #close}. */
    public OpenHolds(Duration timeout) {
        this.timeout = timeout;
    }

    /** Returns whether the calling thread may take a lock. During the shutdown only a holder may, to finish its work. */
    public synchronized boolean isAccepting() {
        return !isClosing || (!isClosed && holders.containsValue(Thread.currentThread()));
    }

    /** Records a claim of the calling thread, or else releases it and returns false. */
    public boolean add(Claim claim) {
        synchronized (this) {
            if (isAccepting()) {
                holders.put(claim, Thread.currentThread());
                return true;
            }
        }
        claim.closeAsync();
        return false;
    }

    public synchronized void remove(Claim claim) {
        holders.remove(claim);
        notifyAll();
    }

    /** Waits until no other thread holds a lock, and leaves those that remain after the timeout to expire. */
    @Override
    public synchronized void close() {
        isClosing = true;
        long started = System.nanoTime();
        long limit = NANOSECONDS.convert(timeout);
        try {
            for (long left = limit; left > 0 && !ofOtherThreads().isEmpty(); ) {
                NANOSECONDS.timedWait(this, left);
                left = limit - (System.nanoTime() - started);
            }
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
        }

        isClosed = true;
        var remaining = ofOtherThreads();
        remaining.forEach(Claim::markInUse);
        if (!remaining.isEmpty()) {
            LOG.warn("locks that are still in use will expire; to wait longer, raise coracle.locks.shutdown-timeout="
                    + timeout + " locks=" + remaining);
        }
    }

    /** The closing thread cannot unlock while it waits. */
    private List<Claim> ofOtherThreads() {
        return holders.entrySet().stream()
                .filter(hold -> !hold.getValue().equals(Thread.currentThread()))
                .map(Map.Entry::getKey)
                .toList();
    }
}
