package coracle.client.internal.transport;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Scheduler;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/** Chooses the address and the connections for each exchange, and sends the probes that this takes. */
final class Dispatcher {
    /** The time between the first probes on new connections to a single URL. */
    static final Duration SEARCH_INTERVAL = Duration.ofMillis(200);

    /** Where an exchange goes. If it {@code isOwn}, the exchange has a connection to itself, and must {@link #finish}. */
    record Target(ConnectionPool pool, String url, long address, boolean isOwn) {}

    private final Scheduler scheduler;
    private final Routes routes;
    private final Balancer balancer;
    private final Addresses addresses;
    private final Affinity affinity;
    private final Cancellation background;

    Dispatcher(
            Scheduler scheduler,
            Routes routes,
            Balancer balancer,
            Addresses addresses,
            Affinity affinity,
            Cancellation background) {
        this.scheduler = scheduler;
        this.routes = routes;
        this.balancer = balancer;
        this.addresses = addresses;
        this.affinity = affinity;
        this.background = background;
    }

    /** While a node is silent, returns the first proven connection from any source, or a new one if that is futile. */
    CompletableFuture<Target> choose(Routes.Lease lease, boolean isWait, Cancellation cancellation) {
        if (!balancer.needsProof()) {
            return locate(lease, false);
        }

        var proven = cancellation.bind(routes.proven().await());
        probeUntil(proven, lease, isWait, 0);
        return proven.thenCompose(found ->
                found.map(CompletableFuture::completedFuture).orElseGet(() -> locate(routes.leaseOwn(lease, 0), true)));
    }

    private void probeUntil(CompletableFuture<Optional<Target>> proven, Routes.Lease lease, boolean isWait, int sent) {
        // A wait or stream would stay at a silent node for its whole length.
        boolean givesUp = !isWait && routes.proven().isFutile();
        if (givesUp || proven.isDone() || !balancer.needsProof()) {
            proven.complete(Optional.empty());
            return;
        }

        startProbe(lease, sent);
        Duration delay = SEARCH_INTERVAL.multipliedBy(1L << Math.min(sent, 3));
        scheduler.after(delay, () -> scheduler.execute(() -> probeUntil(proven, lease, isWait, sent + 1)));
    }

    /** Probes a new connection. The probe outlasts the attempt that needed it. */
    void startProbe(Routes.Lease attempt, int skipped) {
        var target = Futures.attempt(() -> locate(routes.leaseOwn(attempt, skipped), true));
        long proofs = routes.proven().proofs();
        prove(attempt, target, Transport.ATTEMPT_TIMEOUT, background)
                .thenRun(() -> routes.proven().noteProbeEnded(proofs));
    }

    /** Probes a connection, and returns whether that has proved it. */
    CompletableFuture<Boolean> prove(
            Routes.Lease attempt, CompletableFuture<Target> target, Duration limit, Cancellation cancellation) {
        attempt.pool().acquire();
        return probe(attempt, target, limit, cancellation).handle((response, error) -> finish(target, response));
    }

    /** Offers an exchange's own connection to all attempts if its response is proof of a working node. */
    boolean finish(CompletableFuture<Target> target, @Nullable Response response) {
        boolean isProof =
                response != null && response.lines() == null && response.status() != 410 && response.status() < 500;
        target.thenAccept(used -> {
            if (used.isOwn() && isProof) {
                routes.preferAddress(used.address());
                routes.proven().offer(used);
            } else if (used.isOwn()) {
                routes.proven().drop(used);
            }
        });
        return isProof;
    }

    private CompletableFuture<Target> locate(Routes.Lease lease, boolean isOwn) {
        return addresses
                .locate(lease, url -> works(lease, url))
                .thenApply(url -> new Target(lease.pool(), url, lease.address(), isOwn));
    }

    private CompletableFuture<Boolean> works(Routes.Lease lease, String url) {
        lease.pool().acquire();
        var target = completedFuture(new Target(lease.pool(), url, lease.address(), false));
        return probe(lease, target, Transport.ATTEMPT_TIMEOUT, background).thenApply(this::isFromCluster);
    }

    /** Sends a request that needs neither credentials nor a leader, and releases one exchange on the lease's pool. */
    CompletableFuture<Response> probe(Routes.Lease lease, Duration limit, Cancellation cancellation) {
        return probe(lease, locate(lease, false), limit, cancellation);
    }

    private CompletableFuture<Response> probe(
            Routes.Lease lease, CompletableFuture<Target> target, Duration limit, Cancellation cancellation) {
        return new Exchange(Call.get("/livez").anonymous(), lease, scheduler.now(), false)
                .start(target, null, ClusterId.UNKNOWN, scheduler, AttemptLimit.fixed(limit), cancellation)
                .thenApply(response -> {
                    balancer.noteReport(response);
                    return response;
                });
    }

    /** A proxy or web server can respond too, but not with a revision. */
    boolean isFromCluster(Response response) {
        return response.status() == 200
                && response.revision().isPresent()
                && !affinity.chosen().conflictsWith(response.cluster());
    }
}
