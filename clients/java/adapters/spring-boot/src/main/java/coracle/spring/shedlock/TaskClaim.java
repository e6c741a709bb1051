package coracle.spring.shedlock;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import coracle.client.Claim;
import coracle.client.Lock;
import coracle.client.errors.CoracleException;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.spring.OpenHolds;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/** The claim of one run of a task. ShedLock sees it as a series of terms: the first lock, and one per extension. */
final class TaskClaim {
    private static final Log LOG = LogFactory.getLog(CoracleLockProvider.class);
    private static final Duration LONGEST_MIN_HOLD = Duration.ofHours(24);

    private final String name;
    private final Lock handle;
    private final Claim claim;
    private final OpenHolds open;
    /** A {@link System#nanoTime} from before the grant. */
    private final long requested;

    TaskClaim(String name, Lock handle, Claim claim, long requested, OpenHolds open) {
        this.name = name;
        this.handle = handle;
        this.claim = claim;
        this.requested = requested;
        this.open = open;
    }

    /** Starts the first term, or else releases the claim. */
    Optional<SimpleLock> start(LockConfiguration configuration) {
        boolean isHeld = false;
        try {
            isHeld = setMinHold(configuration.getLockAtLeastFor());
        } finally {
            if (!isHeld) {
                release();
            }
        }
        return isHeld ? Optional.of(new Term(configuration)) : Optional.empty();
    }

    /**
     * Returns false if the lock is lost. Only the holder may call this, because the setting applies to the current hold.
     * It also replaces what an earlier holder has set.
     */
    private boolean setMinHold(Duration wanted) {
        if (wanted.compareTo(LONGEST_MIN_HOLD) > 0) {
            throw new LockException("lockAtLeastFor must end within 24 hours of acquiring the lock " + name
                    + ", but ends after " + wanted);
        }

        var lock = handle.show()
                .filter(shown -> shown.holders().stream().anyMatch(holder -> holder.token() == claim.token()));
        if (lock.isEmpty() || !claim.isHeld()) {
            return false;
        }

        Duration current =
                lock.map(Model.Lock::config).map(Model.LockConfig::minHold).orElse(Duration.ZERO);
        if (!current.equals(wanted)) {
            handle.configure(new Requests.LockConfig().minHold(wanted));
        }
        return true;
    }

    /** ShedLock unlocks in a finally block, where an exception would replace the task's own result. */
    private void release() {
        try {
            claim.close();
        } catch (CoracleException error) {
            LOG.warn("the lock " + name + " was not released normally: " + error.getMessage());
        } finally {
            open.remove(claim);
        }
    }

    /** The time until one {@code lockAtMostFor} ends. */
    private final class Term extends AbstractSimpleLock {
        private final long started = System.nanoTime();
        private final long limit;
        /** Becomes true when the time is up, or false when the term ends before that. */
        private final CompletableFuture<Boolean> expired = new CompletableFuture<>();

        Term(LockConfiguration configuration) {
            super(configuration);
            limit = NANOSECONDS.convert(configuration.getLockAtMostFor());
            expired.thenAccept(isExpired -> {
                if (isExpired) {
                    claim.closeAsync();
                    open.remove(claim);
                    LOG.warn("releasing the lock " + name + " while its task is still running, after lockAtMostFor="
                            + configuration.getLockAtMostFor());
                }
            });
            expired.completeOnTimeout(true, limit, NANOSECONDS);
        }

        @Override
        protected void doUnlock() {
            expired.complete(false);
            release();
        }

        @Override
        protected Optional<SimpleLock> doExtend(LockConfiguration next) {
            // The timer may be late.
            if (System.nanoTime() - started >= limit) {
                expired.complete(true);
            }
            // The cluster counts from the grant, and ShedLock from the extension.
            Duration atLeast = next.getLockAtLeastFor();
            Duration minHold = atLeast.isZero() ? atLeast : atLeast.plusNanos(System.nanoTime() - requested);
            // If this throws, the term continues with its timer.
            if (!expired.isDone() && setMinHold(minHold) && expired.complete(false)) {
                return Optional.of(new Term(next));
            }
            doUnlock();
            return Optional.empty();
        }
    }
}
