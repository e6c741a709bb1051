package coracle.client.internal.transport;

import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Keeps a client with a single URL away from a silent node behind it.
 *
 * <p>The client cannot tell which node has an unanswered request. So when a member falls silent, it repeats all open
 * attempts. For a while, {@link Dispatcher} then uses only connections that have just responded to a probe.
 */
final class Balancer {
    /** How long connections are checked after the last sign of a silent node. */
    private static final Duration CHECK_PERIOD = Duration.ofSeconds(30);

    /** How long checks are skipped after they have proved too slow to tell the nodes apart. */
    private static final Duration CHECK_PAUSE = Duration.ofSeconds(10);

    /** A search this soon after another means that the URL is slow or down as a whole. */
    private static final Duration SEARCH_PAUSE = Duration.ofSeconds(10);

    private static final Duration MIN_PATIENCE = Duration.ofMillis(100);
    private static final Duration MAX_PATIENCE = Duration.ofSeconds(1);
    private static final int SEARCH_WIDTH = 8;
    private static final Pattern AGE = Pattern.compile(";\\s*ms=(\\d{1,10})\\s*(;|$)");

    private final Routes routes;
    private volatile Cancellation restart = new Cancellation();
    private volatile long checksUntilNanos = System.nanoTime();
    private volatile long pausedUntilNanos = System.nanoTime();
    private Duration patience = MIN_PATIENCE;
    /** When a check or a renewal last succeeded on a lane. */
    private long succeededNanos = System.nanoTime();

    private long restartedNanos;
    private long searchedNanos = System.nanoTime() - SEARCH_PAUSE.toNanos();

    Balancer(Routes routes) {
        this.routes = routes;
    }

    boolean isChecking() {
        return System.nanoTime() - checksUntilNanos < 0 && System.nanoTime() - pausedUntilNanos >= 0;
    }

    /** Returns how long a check may take. */
    synchronized Duration patience() {
        return patience;
    }

    /** Lowers the patience only gradually, because a busy node responds to some checks at once. */
    synchronized void notePassed(long tookNanos) {
        long needed = Math.max(3 * tookNanos, patience.toNanos() * 9 / 10);
        patience = Durations.min(Durations.max(Duration.ofNanos(needed), MIN_PATIENCE), MAX_PATIENCE);
        noteSucceeded();
    }

    synchronized void noteSucceeded() {
        succeededNanos = System.nanoTime();
    }

    /**
     * Returns the limit for the next check of an attempt that began at {@code beganNanos}, unless it gives up. A wait
     * or stream does not give up, because it would stay at a silent node for its whole length.
     */
    synchronized Optional<Duration> noteTimeout(Duration limit, long beganNanos, boolean isWait) {
        boolean wasLast = limit.compareTo(MAX_PATIENCE) > 0 && !isWait;
        if (succeededNanos - beganNanos < 0) {
            // The whole URL may be slow, which all attempts learn together.
            patience = Durations.min(patience.multipliedBy(4).dividedBy(3), MAX_PATIENCE);
            if (wasLast) {
                pausedUntilNanos = System.nanoTime() + CHECK_PAUSE.toNanos();
            }
        }

        Duration longer = Durations.max(limit.multipliedBy(4).dividedBy(3), patience);
        return wasLast ? Optional.empty() : Optional.of(longer);
    }

    /** Returns a signal that is cancelled when the attempts that start now must be repeated. */
    Cancellation restart() {
        return restart;
    }

    /** Acts on {@code Coracle-Silent: ID; ms=N}, unless that would end the response's own stream. */
    void noteReport(Response response) {
        if (routes.size() == 1 && response.lines() == null) {
            response.header("Coracle-Silent")
                    .map(AGE::matcher)
                    .filter(Matcher::find)
                    .map(age -> Duration.ofMillis(Long.parseLong(age.group(1))))
                    .ifPresent(age -> noteSilence(System.nanoTime() - age.toNanos()));
        }
    }

    /** Starts or prolongs the checks. Repeats all open attempts, unless they were checked after the silence began. */
    void noteSilence(long sinceNanos) {
        Cancellation open;
        synchronized (this) {
            boolean isKnown = System.nanoTime() - checksUntilNanos < 0 && restartedNanos - sinceNanos > 0;
            if (System.nanoTime() - checksUntilNanos >= 0) {
                patience = MIN_PATIENCE;
            }
            checksUntilNanos = System.nanoTime() + CHECK_PERIOD.toNanos();
            if (isKnown) {
                return;
            }
            restartedNanos = System.nanoTime();
            pausedUntilNanos = restartedNanos;
            open = restart;
            restart = new Cancellation();
        }

        Routes.Route route = routes.current();
        routes.retireLanes();
        routes.failOver(route);
        open.cancel(new CancellationException("a node is silent"));
        Engine.LOG.log(
                Level.WARNING, "a node at " + route.endpoint() + " is silent, so all requests move to new connections");
    }

    /** Returns how many connections a search for a node that responds may open. */
    synchronized int startSearch() {
        long previous = searchedNanos;
        searchedNanos = System.nanoTime();
        return searchedNanos - previous < SEARCH_PAUSE.toNanos() ? 1 : SEARCH_WIDTH;
    }
}
