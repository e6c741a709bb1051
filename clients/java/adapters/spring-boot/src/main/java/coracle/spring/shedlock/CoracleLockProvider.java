package coracle.spring.shedlock;

import coracle.client.Claim;
import coracle.client.Lock;
import coracle.client.errors.NotAcquiredException;
import coracle.spring.LockHandles;
import coracle.spring.OpenHolds;
import java.time.Duration;
import java.util.Optional;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;

/**
 * ShedLock's locks on Coracle. A lock is renewed while its task runs, so a crash frees it after the TTL, however long
 * {@code lockAtMostFor} is. The cluster enforces {@code lockAtLeastFor}, so that outlasts the process.
 */
public final class CoracleLockProvider implements ExtensibleLockProvider {
    private final LockHandles handles;
    private final OpenHolds open;

    public CoracleLockProvider(LockHandles handles, OpenHolds open) {
        this.handles = handles;
        this.open = open;
    }

    @Override
    public Optional<SimpleLock> lock(LockConfiguration configuration) {
        // A grant that is released at once would still start the min_hold of an earlier run.
        if (!open.isAccepting()) {
            return Optional.empty();
        }
        Lock handle = handles.lock(configuration.getName());
        long requested = System.nanoTime();
        Claim claim;
        try {
            claim = handle.acquire(Duration.ZERO);
        } catch (NotAcquiredException held) {
            return Optional.empty();
        }
        if (!open.add(claim)) {
            return Optional.empty();
        }
        return new TaskClaim(configuration.getName(), handle, claim, requested, open).start(configuration);
    }
}
