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
import org.jspecify.annotations.Nullable;

/**
 * A client's one stream of changes to its sessions. It only brings renewals forward. They decide what was lost, so a
 * channel that fails or lags costs time but no safety.
 */
public final class LossChannel {
    /** Paces the frames of the stream, and the renewals that it brings forward. */
    static final Duration INTERVAL = Duration.ofMillis(250);

    /** How long a session is listened to before it causes any request, so that a short hold causes none. */
    private static final Duration DELAY = Duration.ofMillis(500);

    /** Limits, per interval, the renewals of sessions that only may have changed. */
    private static final int MAX_DOUBTFUL_RENEWALS = 5;

    private static final class Listened {
        private final LongSupplier renewedRevision;
        private final Runnable renewNow;
        private final long sinceNanos = System.nanoTime();
        private int listeners;
        /** The revision up to which the session has changed, or 0. */
        private long changed;
        /** The revision up to which it may have changed, or 0. */
        private long doubtful;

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
    // Only the timer thread uses these.
    private @Nullable SessionFeed feed;
    private Cancellation stopFeed = new Cancellation();

    public LossChannel(Context context) {
        this.context = context;
    }

    /**
     * Calls {@code renewNow} when a session changes after {@code renewedRevision}, until the returned action runs. That
     * must happen only once.
     */
    public synchronized Runnable listen(String id, LongSupplier renewedRevision, Runnable renewNow) {
        Listened session = sessions.computeIfAbsent(id, absent -> {
            var added = new Listened(renewedRevision, renewNow);
            added.doubtful = position;
            return added;
        });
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
        synchronized (this) {
            collect(watched, renewals);
            isTicking = !sessions.isEmpty();
            if (isTicking) {
                context.scheduler().after(INTERVAL, this::tick);
            }
        }
        renewals.forEach(Runnable::run);
        cover(watched);
    }

    private void collect(List<String> watched, List<Runnable> renewals) {
        long now = System.nanoTime();
        int allowance = MAX_DOUBTFUL_RENEWALS;
        for (var entry : sessions.entrySet()) {
            Listened session = entry.getValue();
            if (now - session.sinceNanos < DELAY.toNanos()) {
                continue;
            }
            watched.add(entry.getKey());
            long known = session.renewedRevision.getAsLong();
            boolean hasChanged = session.changed > known;
            if (hasChanged || (session.doubtful > known && allowance > 0)) {
                allowance -= hasChanged ? 0 : 1;
                session.changed = 0;
                session.doubtful = 0;
                renewals.add(session.renewNow);
            }
        }
    }

    /** Replaces the stream unless it suits these sessions. A client that once had several is likely to have them again. */
    private void cover(List<String> ids) {
        if (feed == null ? ids.isEmpty() : !ids.isEmpty() && feed.covers(ids)) {
            return;
        }
        stopFeed.cancel(new CancellationException("other sessions are listened to"));
        synchronized (this) {
            position = 0;
        }
        feed = null;
        if (!ids.isEmpty()) {
            var stop = new Cancellation();
            var started = new SessionFeed(context, ids.size() == 1 ? ids.get(0) : null, changes -> mark(changes, stop));
            stopFeed = stop;
            feed = started;
            context.engine().calls().orElse(stop, started::follow);
        }
    }

    private synchronized void mark(SessionFeed.Changes changes, Cancellation source) {
        if (source.isCancelled()) {
            return;
        }
        position = changes.revision();
        if (changes.isIncomplete()) {
            sessions.values().forEach(session -> session.doubtful = changes.revision());
        }
        for (String id : changes.ids()) {
            Listened session = sessions.get(id);
            if (session != null) {
                session.changed = changes.revision();
            }
        }
    }
}
