package coracle.spring.integration;

import coracle.client.Claim;
import coracle.client.Coracle;
import coracle.client.Lock;
import coracle.client.errors.ClaimLostException;
import coracle.client.errors.CoracleException;
import coracle.client.errors.InterruptedCallException;
import coracle.client.errors.NotAcquiredException;
import coracle.spring.OpenHolds;
import java.time.Duration;
import java.util.ConcurrentModificationException;
import java.util.concurrent.CompletionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.function.Supplier;
import org.springframework.dao.CannotAcquireLockException;
import org.springframework.dao.DataAccessResourceFailureException;

/**
 * A lock that is reentrant per thread, granted in order of arrival, and renewed while it is held.
 *
 * <p>A failed acquire throws {@link CannotAcquireLockException}. After a loss, locking again and the last unlock throw
 * {@link ConcurrentModificationException}. The thread can acquire the lock again after that unlock.
 */
public final class CoracleLock implements java.util.concurrent.locks.Lock {
    private final String key;
    private final Lock handle;
    private final ThreadHolds holds;
    private final OpenHolds open;

    CoracleLock(String key, Lock handle, ThreadHolds holds, OpenHolds open) {
        this.key = key;
        this.handle = handle;
        this.holds = holds;
        this.open = open;
    }

    /** Returns the calling thread's claim, for its fencing token and to check for a loss. Do not close it. */
    public Claim claim() {
        return ownHold().claim();
    }

    @Override
    public void lock() {
        requireGranted(enter(() -> acquireUninterruptibly(nested(), Coracle.FOREVER)));
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        requireGranted(enterInterruptibly(nested(), Coracle.FOREVER));
    }

    @Override
    public boolean tryLock() {
        return enter(() -> acquireUninterruptibly(handle, Duration.ZERO));
    }

    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        return enterInterruptibly(handle, Duration.ofNanos(Math.max(0, unit.toNanos(time))));
    }

    @Override
    public void unlock() {
        var hold = ownHold();
        holds.set(key, hold.claim(), hold.count() - 1);
        if (hold.count() > 1) {
            return;
        }
        try {
            hold.claim().close();
        } catch (ClaimLostException loss) {
            throw lost(loss);
        } catch (CoracleException error) {
            throw new DataAccessResourceFailureException(
                    "cannot release the lock " + key + ", so it expires with its TTL: " + error.getMessage(), error);
        } finally {
            open.remove(hold.claim());
        }
    }

    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("a Coracle lock has no conditions");
    }

    /** Lets the cluster detect a deadlock. A wait with a limit ends by itself, so it does not need that. */
    private Lock nested() {
        return holds.claims().stream().reduce(handle, Lock::within, (first, second) -> second);
    }

    private boolean enter(Supplier<Claim> acquire) {
        var hold = holds.find(key);
        try {
            if (hold == null) {
                Claim claim = acquire.get();
                if (!open.add(claim)) {
                    throw new CannotAcquireLockException(
                            "cannot acquire the lock " + key + ": the application is shutting down");
                }
                holds.set(key, claim, 1);
            } else {
                hold.claim().check();
                holds.set(key, hold.claim(), hold.count() + 1);
            }
            return true;
        } catch (NotAcquiredException held) {
            return false;
        } catch (ClaimLostException loss) {
            throw lost(loss);
        } catch (CoracleException error) {
            throw new CannotAcquireLockException("cannot acquire the lock " + key + ": " + error.getMessage(), error);
        }
    }

    private boolean enterInterruptibly(Lock lock, Duration wait) throws InterruptedException {
        if (!Thread.interrupted()) {
            try {
                return enter(() -> lock.acquire(wait));
            } catch (CannotAcquireLockException error) {
                if (!(error.getCause() instanceof InterruptedCallException)) {
                    throw error;
                }
                Thread.interrupted();
            }
        }
        throw new InterruptedException("interrupted while acquiring the lock " + key);
    }

    private static Claim acquireUninterruptibly(Lock lock, Duration wait) {
        try {
            return lock.async().acquire(wait).join();
        } catch (CompletionException failure) {
            throw failure.getCause() instanceof RuntimeException cause ? cause : failure;
        }
    }

    private void requireGranted(boolean isGranted) {
        if (!isGranted) {
            throw new CannotAcquireLockException("the cluster ended the wait for the lock " + key + " without a grant");
        }
    }

    private ThreadHolds.Hold ownHold() {
        var hold = holds.find(key);
        if (hold == null) {
            throw new IllegalMonitorStateException("this thread does not hold the lock " + key);
        }
        return hold;
    }

    private static ConcurrentModificationException lost(ClaimLostException loss) {
        return new ConcurrentModificationException(
                "another holder may have run at the same time: " + loss.getMessage(), loss);
    }

    @Override
    public String toString() {
        return "CoracleLock[" + key + "]";
    }
}
