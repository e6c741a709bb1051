package coracle.client.internal.stream;

import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Cancellation;
import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.function.LongSupplier;

/**
 * One stream of changes to a client's own sessions. It only brings renewals forward. They decide what was lost, so a
 * channel that fails or lags costs time but no safety.
 */
final class LossChannel {
    /** Paces the frames of the stream, and the renewals that it brings forward. */
    static final Duration INTERVAL = Duration.ofMillis(250);

    /** How long a session is listened to before it causes any request, so that a short hold causes none. */
    private static final Duration DELAY = Duration.ofMillis(500);

    /** The most sessions that the server accepts for one stream. */
    private static final int MAX_SESSIONS = 200;

    private static final class Listened {
        private final LongSupplier renewedRevision;
        private final Runnable renewNow;
        private final long sinceNanos = System.nanoTime();
        private int listeners;
        /** The revision up to which the session may have changed, or 0. */
        private long changed;
        /** Whether the current stream was opened for it. */
        private boolean isCovered;

        Listened(LongSupplier renewedRevision, Runnable renewNow) {
            this.renewedRevision = renewedRevision;
            this.renewNow = renewNow;
        }
    }

    private final Context context;
    private final Map<String, Listened> sessions = new LinkedHashMap<>();
    /** The revision up to which the stream has reported changes, or 0. */
    private long position;

    private boolean isTicking;
    /** A steady flow of new sessions must not replace each stream before it has reported anything. */
    private boolean awaitsFirstReport;

    private long replaceAtNanos = System.nanoTime();
    /** Counts the streams, so that one that was replaced reports nothing. */
    private int generation;
    // Only the timer thread uses this.
    private Cancellation stopFeed = new Cancellation();

    LossChannel(Context context) {
        this.context = context;
    }

    synchronized boolean has(String id) {
        return sessions.containsKey(id);
    }

    synchronized boolean hasRoom() {
        return sessions.size() < MAX_SESSIONS;
    }

    synchronized Runnable listen(String id, LongSupplier renewedRevision, Runnable renewNow) {
        Listened session = sessions.computeIfAbsent(id, absent -> new Listened(renewedRevision, renewNow));
        session.listeners++;
        if (!isTicking) {
            isTicking = true;
            context.scheduler().after(INTERVAL, this::tick);
        }
        return () -> {
            synchronized (this) {
                session.listeners--;
                if (session.listeners == 0) {
                    sessions.remove(id);
                }
            }
        };
    }

    private void tick() {
        var watched = new ArrayList<String>();
        var renewals = new ArrayList<Runnable>();
        Runnable replaceFeed;
        synchronized (this) {
            collect(watched, renewals);
            replaceFeed = cover(watched);
            isTicking = !sessions.isEmpty();
            if (isTicking) {
                context.scheduler().after(INTERVAL, this::tick);
            }
        }
        renewals.forEach(Runnable::run);
        replaceFeed.run();
    }

    private void collect(List<String> watched, List<Runnable> renewals) {
        long now = System.nanoTime();
        for (var entry : sessions.entrySet()) {
            Listened session = entry.getValue();
            if (now - session.sinceNanos < DELAY.toNanos()) {
                continue;
            }
            watched.add(entry.getKey());
            if (session.changed > session.renewedRevision.getAsLong()) {
                session.changed = 0;
                renewals.add(session.renewNow);
            }
        }
    }

    /** Returns the action that replaces the stream, unless that suits these sessions. */
    private Runnable cover(List<String> ids) {
        List<Listened> added =
                ids.stream().map(sessions::get).filter(it -> !it.isCovered).toList();
        boolean mayReplace = !awaitsFirstReport && System.nanoTime() - replaceAtNanos >= 0;
        if (added.size() < ids.size() && (added.isEmpty() || !mayReplace)) {
            return () -> {};
        }

        for (Listened session : added) {
            session.isCovered = true;
            session.changed = Math.max(session.changed, position);
        }
        position = ids.isEmpty() ? 0 : position;
        awaitsFirstReport = !ids.isEmpty();

        generation++;
        int source = generation;
        var feed = new SessionFeed(context, ids, position == 0 ? null : position, changes -> mark(changes, source));
        return () -> {
            stopFeed.cancel(new CancellationException("other sessions are listened to"));
            if (!ids.isEmpty()) {
                stopFeed = new Cancellation();
                context.engine().calls().orElse(stopFeed, feed::follow);
            }
        };
    }

    private synchronized void mark(SessionFeed.Changes changes, int source) {
        if (source != generation) {
            return;
        }
        if (awaitsFirstReport) {
            awaitsFirstReport = false;
            replaceAtNanos = System.nanoTime() + DELAY.toNanos();
        }

        position = changes.revision();
        if (changes.isIncomplete()) {
            sessions.values().forEach(session -> session.changed = changes.revision());
        }
        for (String id : changes.ids()) {
            Listened session = sessions.get(id);
            if (session != null) {
                session.changed = changes.revision();
            }
        }
    }
}
