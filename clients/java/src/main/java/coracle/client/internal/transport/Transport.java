package coracle.client.internal.transport;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Scheduler;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Function;
import javax.net.ssl.SSLContext;
import org.jspecify.annotations.Nullable;

/** Sends calls to the cluster, with authentication, retries and failover. */
public final class Transport {
    /** The time for one attempt, in addition to its {@code wait}. */
    static final Duration ATTEMPT_TIMEOUT = Duration.ofSeconds(6);

    private static final int MAX_HEDGED_RENEWALS = 64;

    /** How an attempt is carried. */
    enum Kind {
        CALL,
        RENEWAL,
        STREAM
    }

    private final Scheduler scheduler;
    private final Routes routes;
    private final HedgeSlots hedgeSlots;
    private final AccessTokens tokens;
    private final IdempotencyKeys keys = new IdempotencyKeys();
    private final Tls tls;
    private final boolean usesTls;
    private final boolean hasTokenFile;
    private @Nullable SSLContext tlsContext;

    /** Creates the transport without any IO. {@code loginCancellation} ends a login, which calls share. */
    public Transport(
            List<String> endpoints,
            Credentials credentials,
            Tls tls,
            Duration loginTimeout,
            Scheduler scheduler,
            Cancellation loginCancellation) {
        this.scheduler = scheduler;
        this.tls = tls;
        usesTls = endpoints.stream().anyMatch(endpoint -> endpoint.startsWith("https:"));
        hasTokenFile = credentials instanceof Credentials.TokenFile;
        routes = new Routes(endpoints, this::newPool);
        hedgeSlots = new HedgeSlots(scheduler, MAX_HEDGED_RENEWALS);
        tokens = new AccessTokens(credentials, scheduler, login -> send(login, loginTimeout, loginCancellation));
    }

    /** Runs under the lock of {@code routes}. */
    private ConnectionPool newPool() {
        if (tlsContext == null) {
            tlsContext = tls.load(usesTls);
        }
        return new ConnectionPool(scheduler, tlsContext);
    }

    public Routes routes() {
        return routes;
    }

    HedgeSlots hedgeSlots() {
        return hedgeSlots;
    }

    /** Whether a 401 or 403 has ended renewals for good. A token file may still be replaced. */
    public boolean isDeniedForGood(RuntimeException error) {
        return Failures.isDenied(error) && !hasTokenFile;
    }

    /** Retries a call until it has a final result, or {@code timeout} and its {@code wait} have passed. */
    public CompletableFuture<Response> send(Call call, Duration timeout, Cancellation cancellation) {
        return new RetryLoop(this, scheduler, keys, call, Kind.CALL, cancellation).run(timeout);
    }

    /** Like {@link #send}, but the response has the {@link Response#lines} of a stream. */
    public CompletableFuture<Response> open(Call call, Duration timeout, Cancellation cancellation) {
        return new RetryLoop(this, scheduler, keys, call, Kind.STREAM, cancellation).run(timeout);
    }

    /**
     * Makes one round of hedged attempts to renew something that lasts for {@code ttl}. It usually fails with an {@link
     * AttemptFailure}, and leaves the pause before the next round to the caller.
     */
    public <T> CompletableFuture<T> renew(
            Call call, Duration ttl, Cancellation cancellation, Function<Response, T> reader) {
        return new HedgedRenewal<>(this, scheduler, call.unkeyed(), ttl, reader).run(cancellation);
    }

    /** Makes one attempt. After a 401, it makes a second with a new token if {@code mayReauthenticate} allows it. */
    CompletableFuture<Response> attempt(
            Call call, Kind kind, Duration timeout, Cancellation cancellation, AtomicBoolean mayReauthenticate) {
        var token = call.isAnonymous() ? completedFuture(Optional.<String>empty()) : tokens.get();
        var response = (token.isDone() ? token : cancellation.waitFor(token))
                .thenCompose(secret -> exchange(call, kind, secret.orElse(null), timeout, cancellation));
        return Futures.recover(response, error -> {
            boolean hasOtherToken = !call.isAnonymous()
                    && error instanceof AttemptFailure failure
                    && failure.status() == 401
                    && tokens.discard(token);
            return hasOtherToken && mayReauthenticate.getAndSet(false)
                    ? attempt(call, kind, timeout, cancellation, mayReauthenticate)
                    : failedFuture(error);
        });
    }

    private CompletableFuture<Response> exchange(
            Call call, Kind kind, @Nullable String token, Duration timeout, Cancellation cancellation) {
        cancellation.check();
        Routes.Lease lease = routes.lease(kind == Kind.RENEWAL);
        return new Exchange(call, lease, scheduler.now(), kind == Kind.STREAM)
                .start(token, scheduler, timeout, cancellation)
                .handle((response, error) -> {
                    if (error == null && (response.status() / 100 == 2 || response.status() == 304)) {
                        // Decoding will fail this call. The next one should not get the same web page.
                        if (response.header("Content-Type").orElse("").startsWith("text/html")) {
                            routes.failOver(lease.route());
                        }
                        return response;
                    }
                    RuntimeException failure =
                            error == null ? AttemptFailure.of(response, routes.size() > 1) : Futures.cause(error);
                    if (failure instanceof AttemptFailure known && known.leavesEndpoint()) {
                        routes.failOver(lease.route());
                    }
                    throw failure;
                });
    }

    /** Closes the connections once their exchanges have ended. */
    public void close() {
        routes.close();
    }
}
