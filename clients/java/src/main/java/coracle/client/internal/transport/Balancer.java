package coracle.client.internal.transport;

import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Cancellation;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.concurrent.CancellationException;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Keeps a client with a single URL away from a silent node behind it.
 *
 * <p>The client cannot tell which node has an unanswered request. So when a member falls silent, it repeats all open
 * attempts. For a while, {@link Dispatcher} then uses connections that have responded since.
 */
final class Balancer {
    /** How long attempts need proven connections after the last sign of a silent node. */
    private static final Duration PROOF_PERIOD = Duration.ofSeconds(30);

    /** A search this soon after another means that the URL is slow or down as a whole. */
    private static final Duration SEARCH_PAUSE = Duration.ofSeconds(10);

    private static final int SEARCH_WIDTH = 8;
    private static final Pattern AGE = Pattern.compile(";\\s*ms=(\\d{1,10})\\s*(;|$)");

    private final Routes routes;
    private volatile Cancellation restart = new Cancellation();
    private volatile long proofUntilNanos = System.nanoTime();
    private long restartedNanos;
    private long searchedNanos = System.nanoTime() - SEARCH_PAUSE.toNanos();

    Balancer(Routes routes) {
        this.routes = routes;
    }

    boolean needsProof() {
        return System.nanoTime() - proofUntilNanos < 0;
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

    /** Starts or prolongs the need for proof. Repeats all open attempts, unless that was done after the silence began. */
    void noteSilence(long sinceNanos) {
        Cancellation open;
        synchronized (this) {
            boolean isKnown = needsProof() && restartedNanos - sinceNanos > 0;
            proofUntilNanos = System.nanoTime() + PROOF_PERIOD.toNanos();
            if (isKnown) {
                return;
            }
            restartedNanos = System.nanoTime();
            open = restart;
            restart = new Cancellation();
        }

        Routes.Route route = routes.current();
        routes.proven().retire(pool -> true);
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
