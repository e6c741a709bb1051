package coracle.spring.integration;

import coracle.spring.LockHandles;
import coracle.spring.OpenHolds;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.util.Assert;

/** A registry of locks that are reentrant per thread. It keeps only the locks that are held, so nothing has to expire. */
public final class CoracleLockRegistry implements LockRegistry<CoracleLock> {
    private final LockHandles handles;
    private final OpenHolds open;
    private final ThreadHolds holds = new ThreadHolds();

    public CoracleLockRegistry(LockHandles handles, OpenHolds open) {
        this.handles = handles;
        this.open = open;
    }

    /** Returns the lock for a key, which must be a string. All results for one key are interchangeable. */
    @Override
    public CoracleLock obtain(Object key) {
        // The text of another object may differ between processes, which would then not exclude each other.
        Assert.isInstanceOf(String.class, key, "a lock's key must be a String, but its type is");
        String name = (String) key;
        return new CoracleLock(name, handles.lock(name), holds, open);
    }
}
