package coracle.client;

import coracle.client.internal.Context;
import java.util.List;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/**
 * The locks whose holders wait for an acquire, innermost first. The server needs their sessions to detect a deadlock.
 *
 * @param declared the locks that the caller has named, with those that enclose them
 * @param inferred the locks whose blocks are running on the calling thread
 */
record Nesting(List<Claim> declared, List<Claim> inferred) {
    static final Nesting NONE = new Nesting(List.of(), List.of());

    private static final int MAX_SESSIONS = 32;
    private static final ThreadLocal<@Nullable Nesting> RUNNING = new ThreadLocal<>();

    /** Adds a lock that the caller has named. */
    Nesting within(Claim lock) {
        Nesting outer = lock.nesting();
        return new Nesting(
                held(Stream.of(List.of(lock), outer.declared, declared)), held(Stream.of(outer.inferred, inferred)));
    }

    /** Adds the blocks that are running on this thread. Another client may belong to another cluster or principal. */
    Nesting onThisThread(Context context) {
        Nesting running = RUNNING.get();
        if (running == null) {
            return this;
        }
        return new Nesting(
                held(Stream.of(declared, ofClient(running.declared, context))),
                held(Stream.of(ofClient(running.inferred, context), inferred)));
    }

    private static List<Claim> ofClient(List<Claim> locks, Context context) {
        return locks.stream().filter(lock -> lock.belongsTo(context)).toList();
    }

    private static List<Claim> held(Stream<List<Claim>> lists) {
        return lists.flatMap(List::stream).filter(Claim::isHeld).distinct().toList();
    }

    /** Marks the block of a lock as running on this thread, until the returned action runs. */
    static Runnable enterBlock(Claim lock) {
        Nesting outer = RUNNING.get();
        Nesting known = outer == null ? NONE : outer;
        RUNNING.set(new Nesting(
                held(Stream.of(lock.nesting().declared, known.declared)),
                held(Stream.of(List.of(lock), lock.nesting().inferred, known.inferred))));
        return outer == null ? RUNNING::remove : () -> RUNNING.set(outer);
    }

    /** Returns the value of {@code Coracle-Within} for an acquire with the given session, if there is one. */
    @Nullable
    String header(@Nullable Session own) {
        // A shared session can also hold locks for threads that do not wait.
        String sessions = Stream.concat(
                        declared.stream(),
                        inferred.stream().filter(lock -> !lock.session().isShared()))
                .filter(lock -> lock.isHeld() && lock.session() != own)
                .map(lock -> lock.session().id())
                .distinct()
                .limit(MAX_SESSIONS)
                .collect(Collectors.joining(", "));
        return sessions.isEmpty() ? null : sessions;
    }
}
