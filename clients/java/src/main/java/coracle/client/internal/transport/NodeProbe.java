package coracle.client.internal.transport;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Scheduler;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;

/**
 * Probes a quiet node, and leaves it if another node responds while it does not. Silence alone is no reason to move: if
 * every node is slow, or this process is, repeating the requests elsewhere would only add load.
 */
final class NodeProbe {
    /** How long the other nodes have to respond to their probes. */
    private static final Duration SEARCH_TIMEOUT = Duration.ofSeconds(5);

    /** Lets responses that arrive together count together, as after a pause of this process. */
    private static final Duration VERDICT_DELAY = Duration.ofMillis(200);

    /** Slow responses vary widely, so a single URL gets this multiple of the time that the other probe took. */
    private static final int VERDICT_FACTOR = 6;

    private static final Duration MAX_VERDICT_DELAY = Duration.ofSeconds(2);

    private final Scheduler scheduler;
    private final Routes routes;
    private final Balancer balancer;
    private final Dispatcher dispatcher;
    private final ProbeInterval interval;
    private final Routes.Lease suspect;
    private final long startedNanos = System.nanoTime();
    private final Cancellation ended = new Cancellation();
    /** The endpoint to move to, if any. */
    private final CompletableFuture<Optional<String>> verdict = new CompletableFuture<>();

    /** The probe releases one exchange on the pool of {@code suspect}. */
    NodeProbe(
            Scheduler scheduler,
            Routes routes,
            Balancer balancer,
            Dispatcher dispatcher,
            ProbeInterval interval,
            Routes.Lease suspect) {
        this.scheduler = scheduler;
        this.routes = routes;
        this.balancer = balancer;
        this.dispatcher = dispatcher;
        this.interval = interval;
        this.suspect = suspect;
    }

    /** Returns whether the client has left the node, and the caller must end the route's exchanges. */
    CompletableFuture<Boolean> run(Cancellation cancellation) {
        if (balancer.needsProof()) {
            return probeProven(cancellation);
        }

        Duration patience = interval.get();
        dispatcher.probe(suspect, patience.plus(SEARCH_TIMEOUT), ended).thenRun(() -> {
            interval.noteResponse(Duration.ofNanos(System.nanoTime() - startedNanos));
            stay();
        });
        scheduler.sleep(patience, ended).thenRunAsync(this::probeOthers, scheduler);
        scheduler.sleep(patience.plus(SEARCH_TIMEOUT), ended).thenRun(this::stay);
        return cancellation
                .bind(verdict)
                .whenComplete((next, error) -> ended.cancel(new CancellationException("the probe has ended")))
                .thenApply(next -> {
                    next.ifPresent(this::moveTo);
                    return next.isPresent() && routes.size() > 1;
                });
    }

    /** This needs no verdict, because a response reports a further silent member. */
    private CompletableFuture<Boolean> probeProven(Cancellation cancellation) {
        var pause = scheduler.sleep(interval.get(), cancellation);
        int skipped = ThreadLocalRandom.current().nextInt(8);
        return routes.proven()
                .take()
                .map(idle -> dispatcher.prove(suspect, completedFuture(idle), interval.get(), cancellation))
                .orElse(completedFuture(false))
                .thenAccept(isProven -> {
                    if (!isProven) {
                        dispatcher.startProbe(suspect, skipped);
                    }
                })
                .whenComplete((_, error) -> suspect.pool().release())
                .thenCombine(pause, (_, slept) -> false);
    }

    private void probeOthers() {
        if (wasHeard()) {
            stay();
            return;
        }

        int width = routes.size() == 1 ? balancer.startSearch() : routes.size() - 1;
        Duration spacing = routes.size() == 1 ? Dispatcher.SEARCH_INTERVAL : Duration.ZERO;
        for (int skipped = 0; skipped < width; skipped++) {
            int steps = skipped + 1;
            scheduler.sleep(spacing.multipliedBy(skipped), ended).thenRunAsync(() -> probeOther(steps), scheduler);
        }
    }

    private void probeOther(int steps) {
        Routes.Lease other = routes.leaseAlternative(suspect, steps);
        long sentNanos = System.nanoTime();
        dispatcher.probe(other, SEARCH_TIMEOUT, ended).thenAccept(response -> {
            if (dispatcher.isFromCluster(response)) {
                scheduler.sleep(verdictDelay(sentNanos), ended).thenRun(() -> decide(other.route()));
            }
        });
    }

    private Duration verdictDelay(long sentNanos) {
        if (routes.size() > 1) {
            return VERDICT_DELAY;
        }
        Duration scaled = Duration.ofNanos(VERDICT_FACTOR * (System.nanoTime() - sentNanos));
        return Durations.min(Durations.max(scaled, VERDICT_DELAY), MAX_VERDICT_DELAY);
    }

    private boolean wasHeard() {
        return suspect.liveness().wasHeardSince(startedNanos);
    }

    private void decide(Routes.Route responsive) {
        verdict.complete(wasHeard() ? Optional.empty() : Optional.of(responsive.endpoint()));
    }

    private void stay() {
        verdict.complete(Optional.empty());
    }

    private void moveTo(String endpoint) {
        if (routes.size() == 1) {
            balancer.noteSilence(startedNanos);
            return;
        }
        routes.leaveSilent(suspect.route(), endpoint);
        Engine.LOG.log(
                Level.WARNING,
                "the node at " + suspect.route().endpoint() + " is silent, so its requests move to " + endpoint);
    }
}
