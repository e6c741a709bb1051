package coracle.spring;

import coracle.client.Lock;

/** Maps the name that the application uses to a lock, with its prefix, TTL and owner. */
@FunctionalInterface
public interface LockHandles {
    /** Returns a handle without a session, because claims that share a session do not exclude each other. */
    Lock lock(String name);
}
