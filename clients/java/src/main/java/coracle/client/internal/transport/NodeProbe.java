package coracle.client.internal.transport;

import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Scheduler;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;

/**
 * Probes a quiet node, and leaves it if another node responds while it does not. Silence alone is no reason to move: if
 * every node is slow, or this process is, repeating the requests elsewhere would only add load.
 */
final class NodeProbe {
    /** Lets responses that arrive together count together, as after a pause of this process. */
    private static final Duration VERDICT_DELAY = Duration.ofMillis(200);

    private final Scheduler scheduler;
    private final Routes routes;
    private final Affinity affinity;
    private final Routes.Lease suspect;
    private final long startedNanos = System.nanoTime();
    private final Cancellation ended = new Cancellation();
    /** The endpoint to move to, if any. */
    private final CompletableFuture<Optional<String>> verdict = new CompletableFuture<>();

    /** The probe releases one exchange on the pool of {@code suspect}. */
    NodeProbe(Scheduler scheduler, Routes routes, Affinity affinity, Routes.Lease suspect) {
        this.scheduler = scheduler;
        this.routes = routes;
        this.affinity = affinity;
        this.suspect = suspect;
    }

    /** Returns whether the client has left the node. */
    CompletableFuture<Boolean> run(Cancellation cancellation) {
        send(suspect).thenRun(this::stay);
        scheduler.sleep(Liveness.PROBE_INTERVAL, ended).thenRunAsync(this::probeOthers, scheduler);
        scheduler.sleep(Transport.ATTEMPT_TIMEOUT, ended).thenRun(this::stay);
        return cancellation
                .bind(verdict)
                .whenComplete((next, error) -> ended.cancel(new CancellationException("the probe has ended")))
                .thenApply(next -> {
                    next.ifPresent(this::moveTo);
                    return next.isPresent();
                });
    }

    private void probeOthers() {
        if (wasHeard()) {
            stay();
            return;
        }
        for (Routes.Lease other : routes.leaseAlternatives(suspect.route())) {
            send(other).thenAccept(response -> {
                if (isFromCluster(response)) {
                    scheduler.sleep(VERDICT_DELAY, ended).thenRun(() -> decide(other.route()));
                }
            });
        }
    }

    private CompletableFuture<Response> send(Routes.Lease lease) {
        return new Exchange(Call.get("/livez").anonymous(), lease, scheduler.now(), false)
                .start(null, ClusterId.UNKNOWN, scheduler, AttemptLimit.fixed(Transport.ATTEMPT_TIMEOUT), ended);
    }

    /** A proxy or web server can respond too, but not with a revision. */
    private boolean isFromCluster(Response response) {
        return response.status() == 200
                && response.revision().isPresent()
                && !affinity.chosen().conflictsWith(response.cluster());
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
        routes.leaveSilent(suspect.route(), endpoint);
        Engine.LOG.log(
                Level.WARNING,
                "the node at " + suspect.route().endpoint() + " is silent, so its requests move to " + endpoint);
    }
}
