package coracle.client.internal.transport;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Scheduler;
import java.time.Duration;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;

/** Chooses the address and the connections for each exchange, and sends the probes that this takes. */
final class Dispatcher {
    /** More checks at once would delay each other, time out, and open ever more connections. */
    private static final int MAX_CHECKS = 32;

    /** Where an exchange goes. If the pool {@code isLane}, the exchange has to release it too. */
    record Target(ConnectionPool pool, String url, boolean isLane) {
        void release() {
            if (isLane) {
                pool.release();
            }
        }
    }

    /** An attempt that has been looking for a lane since {@code beganNanos}. */
    private record Attempt(
            Routes.Lease lease, boolean isRenewal, boolean isWait, long beganNanos, Cancellation cancellation) {}

    private final Scheduler scheduler;
    private final Routes routes;
    private final Balancer balancer;
    private final Addresses addresses;
    private final Affinity affinity;
    private final Cancellation background;
    private final RenewalSlots callChecks;
    /** Renewals have their own slots, so that the caller cannot occupy them. */
    private final RenewalSlots renewalChecks;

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
        callChecks = new RenewalSlots(scheduler, MAX_CHECKS);
        renewalChecks = new RenewalSlots(scheduler, MAX_CHECKS);
    }

    /** While a node is silent, returns a lane that has just responded, unless a probe fails or all are too slow. */
    CompletableFuture<Target> choose(Routes.Lease lease, boolean isRenewal, boolean isWait, Cancellation cancellation) {
        if (!balancer.isChecking()) {
            routes.retireLanes();
            return locate(lease, false);
        }

        var admitted = cancellation.bind(new CompletableFuture<Void>());
        var checked = new Cancellation();
        (isRenewal ? renewalChecks : callChecks).acquire(scheduler.now(), checked, () -> admitted.complete(null));
        return admitted.thenCompose(ignored -> {
                    var attempt = new Attempt(lease, isRenewal, isWait, System.nanoTime(), cancellation);
                    return check(attempt, routes.address(), balancer.patience());
                })
                .whenComplete((target, error) -> checked.cancel(new CancellationException("the check has ended")));
    }

    void noteRenewed(Target target) {
        if (target.isLane()) {
            balancer.noteSucceeded();
            routes.noteRenewed(target);
        }
    }

    /** Gives up a lane whose node sends requests elsewhere, because it would still pass its checks. */
    void noteRejected(Target target) {
        if (target.isLane()) {
            routes.retire(target.pool()::equals);
        }
    }

    private CompletableFuture<Target> check(Attempt attempt, long address, Duration limit) {
        Routes.Lease lease = attempt.lease();
        if (!balancer.isChecking()) {
            return locate(lease, false);
        }

        // This precedes every check, which could otherwise take a renewal's connection from a shared lane.
        Target renewed = attempt.isRenewal() ? routes.leaseRenewedLane() : null;
        if (renewed != null) {
            return completedFuture(renewed);
        }

        Routes.Lease lane = routes.leaseLane(lease, attempt.isRenewal(), address);
        long started = System.nanoTime();
        lane.pool().acquire();

        return Futures.then(
                probe(lane, limit, attempt.cancellation()),
                response -> {
                    balancer.notePassed(System.nanoTime() - started);
                    routes.preferAddress(lane);
                    return locate(lane, true);
                },
                error -> {
                    lane.pool().release();
                    attempt.cancellation().check();
                    if (System.nanoTime() - started < limit.toNanos()) {
                        return locate(lease, false);
                    }

                    return balancer.noteTimeout(limit, attempt.beganNanos(), attempt.isWait())
                            .map(longer -> check(attempt, address + 1, longer))
                            .orElseGet(() -> locate(lease, false));
                });
    }

    private CompletableFuture<Target> locate(Routes.Lease lease, boolean isLane) {
        return addresses
                .locate(lease, url -> works(lease, url))
                .thenApply(url -> new Target(lease.pool(), url, isLane));
    }

    private CompletableFuture<Boolean> works(Routes.Lease lease, String url) {
        lease.pool().acquire();
        var target = completedFuture(new Target(lease.pool(), url, false));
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
