package coracle.client.internal.transport;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.concurrent.Scheduler;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;

/** Sends calls to the cluster, with authentication, retries and failover. */
public final class Transport {
    /** The time for one attempt, in addition to its {@code wait}. */
    public static final Duration ATTEMPT_TIMEOUT = Duration.ofSeconds(6);

    /** A waiting request that has lasted this long was accepted, whatever ends it. */
    private static final Duration ACCEPTED_AFTER = Duration.ofSeconds(1);

    /** How an attempt is carried. */
    enum Kind {
        CALL,
        RENEWAL,
        STREAM
    }

    private final ProbeInterval probeInterval = new ProbeInterval();
    private final Scheduler scheduler;
    private final Routes routes;
    private final Addresses addresses;
    private final Balancer balancer;
    private final Dispatcher dispatcher;
    private final Cancellation background;
    private final AccessTokens tokens;
    private final IdempotencyKeys keys = new IdempotencyKeys();
    private final TlsLoader tls;
    private final Affinity affinity;
    private final Rotation rotation;
    private final FirstContact firstContact;
    private final boolean hasTokenFile;

    /** Creates the transport without any IO. {@code background} ends logins and probes, which calls share. */
    public Transport(
            List<String> endpoints,
            Credentials credentials,
            Tls tls,
            Duration loginTimeout,
            Scheduler scheduler,
            Cancellation background) {
        this.scheduler = scheduler;
        this.background = background;

        this.tls = new TlsLoader(tls, endpoints.stream().anyMatch(endpoint -> endpoint.startsWith("https:")));
        affinity = new Affinity(endpoints.size());
        hasTokenFile = credentials instanceof Credentials.TokenFile;
        rotation = new Rotation(hasTokenFile
                || (credentials instanceof Credentials.Login login && login.isFromFile())
                || (credentials instanceof Credentials.None && tls.certFile() != null));

        firstContact = new FirstContact(scheduler, endpoints);
        addresses = new Addresses(scheduler);
        routes = new Routes(
                scheduler,
                endpoints,
                endpoint -> new ConnectionPool(scheduler, this.tls.context(), endpoint),
                () -> new Liveness(scheduler, probeInterval, endpoints.size() == 1, this::probe));

        balancer = new Balancer(routes);
        dispatcher = new Dispatcher(scheduler, routes, balancer, addresses, affinity, background);

        tokens = new AccessTokens(credentials, scheduler, login -> send(login, loginTimeout, background));
    }

    public Rotation rotation() {
        return rotation;
    }

    /** Returns the cluster that the client uses. */
    public ClusterId cluster() {
        return affinity.chosen();
    }

    public Routes routes() {
        return routes;
    }

    ProbeInterval probeInterval() {
        return probeInterval;
    }

    boolean needsProof() {
        return balancer.needsProof();
    }

    private CompletableFuture<Boolean> probe(Routes.Lease suspect) {
        return new NodeProbe(scheduler, routes, balancer, dispatcher, probeInterval, suspect).run(background);
    }

    /**
     * Returns whether a call's misconfigured attempts stand for every known address of every URL. Its own count is not
     * enough, because other calls may have moved past a usable address.
     */
    boolean hasTriedAll(int attempts) {
        return Math.min(attempts, routes.misconfigured()) >= routes.size() * addresses.most();
    }

    /** Whether a 401 or 403 is final. Credentials in a file may still be replaced. */
    public boolean isDeniedForGood(RuntimeException error) {
        return Failures.isDenied(error) && !rotation.isFromFile();
    }

    /**
     * Whether a 401 or 403 ends a registration or resolver. With a token file they outlast a 403 too, because the next
     * token may have the permission.
     */
    public boolean endsDiscovery(RuntimeException error) {
        return Failures.isDenied(error) && !rotation.canFix(error) && !hasTokenFile;
    }

    /** Runs {@code listener} after each switch to another cluster, until the returned action runs. */
    public Runnable onSwitch(Runnable listener) {
        return affinity.onSwitch(listener);
    }

    /** Retries a call until it has a final result, or {@code timeout} and its {@code wait} have passed. */
    public CompletableFuture<Response> send(Call call, Duration timeout, Cancellation cancellation) {
        return send(call, timeout, cancellation, (alone, left) -> alone.get());
    }

    CompletableFuture<Response> send(
            Call call, Duration timeout, Cancellation cancellation, RetryLoop.SharedAttempt shared) {
        return new RetryLoop(this, scheduler, keys, call, Kind.CALL, cancellation).run(timeout, shared);
    }

    /** Like {@link #send}, but the response has the {@link Response#lines} of a stream. */
    public CompletableFuture<Response> open(Call call, Duration timeout, Cancellation cancellation) {
        return new RetryLoop(this, scheduler, keys, call, Kind.STREAM, cancellation)
                .run(timeout, (alone, left) -> alone.get());
    }

    /** Makes one attempt. After a 401, it makes a second with a new token if {@code mayReauthenticate} allows it. */
    CompletableFuture<Response> attempt(
            Call call, Kind kind, AttemptLimit limit, Cancellation cancellation, AtomicBoolean mayReauthenticate) {
        var token = call.isAnonymous() ? completedFuture(Optional.<String>empty()) : tokens.get();
        var response = (token.isDone() ? token : cancellation.waitFor(token))
                .thenCompose(secret -> exchange(call, kind, secret.orElse(null), limit, cancellation));
        return Futures.recover(response, error -> {
            boolean hasOtherToken = !call.isAnonymous()
                    && error instanceof AttemptFailure failure
                    && failure.status() == 401
                    && tokens.discard(token);
            return hasOtherToken && mayReauthenticate.getAndSet(false)
                    ? attempt(call, kind, limit, cancellation, mayReauthenticate)
                    : failedFuture(error);
        });
    }

    private CompletableFuture<Response> exchange(
            Call call, Kind kind, @Nullable String token, AttemptLimit limit, Cancellation cancellation) {
        cancellation.check();
        Routes.Lease lease = routes.lease(kind == Kind.RENEWAL);
        ClusterId expected = affinity.chosen();
        Moment sent = scheduler.now();
        if (call.waitTime().isZero()) {
            firstContact.expect();
        }

        var exchange = new Exchange(call, lease, sent, kind == Kind.STREAM);
        lease.liveness().add(exchange);
        Runnable forget = balancer.restart().onCancel(reason -> exchange.abandon());
        exchange.ended().onCancel(reason -> forget.run());

        boolean isWait = kind == Kind.STREAM || !call.waitTime().isZero();
        var target = dispatcher.choose(lease, isWait, exchange.ended());
        Runnable detach = call.idleTime().isZero() ? () -> {} : affinity.onSwitch(exchange::dropAfterSwitch);

        return Futures.then(
                exchange.start(target, token, expected, scheduler, limit, cancellation)
                        .whenComplete((response, error) -> {
                            detach.run();
                            exchange.ended().onCancel(reason -> dispatcher.finish(target, response));
                        }),
                response -> {
                    noteResponse(response);
                    AttemptFailure failure = check(response, expected);
                    return failure == null ? completedFuture(response) : fail(lease, failure);
                },
                error -> {
                    if (!(error instanceof AttemptFailure failure)) {
                        if (!(error instanceof BufferedStreamException)) {
                            routes.noteAbandoned(
                                    lease, sent.nanos() + call.idleTime().toNanos());
                        }
                        return failedFuture(error);
                    }

                    firstContact.expect();
                    if (failure.effect() == call.effectIfSent() && hasWaited(call, sent)) {
                        rotation.noteAccepted();
                    }
                    // The call's last attempt may be here, although the reason that it fails is at another endpoint.
                    String conflict = affinity.conflict();
                    return fail(lease, conflict == null ? failure : failure.withRemark(conflict));
                });
    }

    private static boolean hasWaited(Call call, Moment sent) {
        return !call.waitTime().isZero() && System.nanoTime() - sent.nanos() > ACCEPTED_AFTER.toNanos();
    }

    private void noteResponse(Response response) {
        int status = response.status();
        routes.noteResponse(response.route());
        balancer.noteReport(response);
        firstContact.noteResponse(status);
        if (!response.call().isAnonymous()
                && (status < 400 || status == 404 || hasWaited(response.call(), response.sent()))) {
            rotation.noteAccepted();
        }
    }

    /** Returns why a response is not a success, if so. */
    private @Nullable AttemptFailure check(Response response, ClusterId expected) {
        AttemptFailure foreign = affinity.check(response, expected);
        if (foreign != null) {
            if (response.lines() != null) {
                response.lines().close();
            }
            return foreign;
        }
        if (response.status() / 100 != 2 && response.status() != 304) {
            return AttemptFailure.of(response, routes.size() > 1);
        }
        // Decoding will fail this call. The next one should not get the same web page.
        if (response.header("Content-Type").orElse("").startsWith("text/html")
                && response.revision().isEmpty()) {
            routes.failOver(response.route());
        }
        return null;
    }

    /** Prepares the route and the TLS files for the next attempt, and then fails. */
    private CompletableFuture<Response> fail(Routes.Lease lease, AttemptFailure failure) {
        if (failure.leavesEndpoint()) {
            routes.failOver(lease.route(), failure.isMisconfiguration());
        }
        // In TLS 1.3, a rejected client certificate can look like a connection that was merely closed.
        if (!tls.hasFiles() || !(failure.status() == 0 || Failures.isDenied(failure))) {
            return failedFuture(failure);
        }
        return CompletableFuture.supplyAsync(
                () -> {
                    tls.reload();
                    var current = tls.context();
                    routes.retire(pool -> !pool.uses(current));
                    throw lease.pool().uses(current) ? failure : failure.toRepeat();
                },
                scheduler);
    }

    /** Closes the connections once their exchanges have ended. */
    public void close() {
        routes.close();
    }
}
