package coracle.client;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.errors.ClosedException;
import coracle.client.errors.NotAcquiredException;
import coracle.client.errors.ProblemException;
import coracle.client.errors.SessionLostException;
import coracle.client.generated.ErrorCode;
import coracle.client.internal.Context;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Backoff;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import coracle.client.internal.transport.Response;
import java.lang.System.Logger.Level;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;

/**
 * Ends a claim in the cluster, whether it is waiting, granted or not even requested yet. The claim's unique name makes
 * that safe at any time, and keeps the session's other claims unaffected.
 */
final class Release {
    private static final String HEADER = "Coracle-Claim";

    private final Context context;
    private final Session session;
    private final boolean ownsSession;
    private final List<String> objects;
    private final @Nullable String name;

    /** {@code objects} identifies what is claimed. New claims on those wait for this release. */
    Release(Context context, Session session, boolean ownsSession, List<String> objects) {
        this(context, session, ownsSession, objects, UUID.randomUUID().toString());
    }

    /** Returns the release of a grant with a private session. Such a claim has no name. */
    static Release ofPrivate(Context context, Session session, List<String> objects) {
        return new Release(context, session, true, objects, null);
    }

    private Release(
            Context context, Session session, boolean ownsSession, List<String> objects, @Nullable String name) {
        this.name = name;
        this.context = context;
        this.session = session;
        this.ownsSession = ownsSession;
        this.objects = objects;
    }

    Session session() {
        return session;
    }

    /** Sends a request of the claim. */
    CompletableFuture<Response> request(Call call, Cancellation cancellation) {
        return context.send(identify(call), cancellation);
    }

    /** Adds what identifies the claim to a call. */
    Call identify(Call call) {
        return call.query("session", session.id()).header(HEADER, name);
    }

    /**
     * Sends the calls, and retries them in the background while the session lives. The result reports the first try. It
     * is false if the claim had already ended.
     */
    CompletableFuture<Boolean> send(List<Call> calls) {
        KeepAlive keepAlive = session.keepAlive();
        if (keepAlive.hasEnded()) {
            closeOwnSession();
            return completedFuture(false);
        }

        if (ownsSession) {
            keepAlive.expectEnd();
        }
        var firstTries = calls.stream().map(call -> sendOnce(identify(call))).toList();
        var first = Futures.all(firstTries).thenApply(_ -> firstTries.stream().allMatch(CompletableFuture::join));
        if (ownsSession) {
            // Ending the session also ends the claim, and stops the renewals even if the cluster is unreachable.
            var closed = Futures.ended(Futures.then(
                    first, wasHeld -> wasHeld ? session.endAfterRelease() : session.end(), error -> session.end()));
            context.engine().track(closed, objects);
            return first.thenCompose(wasHeld -> closed.thenApply(_ -> wasHeld));
        }

        var retries = IntStream.range(0, calls.size())
                .mapToObj(index -> retry(calls.get(index), firstTries.get(index)))
                .toList();
        context.engine().track(Futures.all(retries), objects);
        return first;
    }

    /** Ends a claim that failed with {@code error}, and then fails with it. */
    <T> CompletableFuture<T> withdraw(List<Call> calls, RuntimeException error) {
        return failAfter(send(calls), error);
    }

    /** Fails once the claim is released, or at once after an outage or cancellation. */
    static <T> CompletableFuture<T> failAfter(CompletableFuture<?> released, RuntimeException error) {
        boolean waits = error instanceof NotAcquiredException
                || (error instanceof ProblemException && !Failures.isOutage(error));
        return waits ? Futures.failAfter(released, error) : failedFuture(error);
    }

    CompletableFuture<Void> closeOwnSession() {
        return ownsSession ? session.end() : completedFuture(null);
    }

    private CompletableFuture<Boolean> sendOnce(Call call) {
        var sent = context.engine().background().orElse(session.keepAlive().ended(), stop -> context.send(call, stop));
        return Futures.then(sent, response -> completedFuture(true), error -> {
            boolean hadEnded = Failures.isSessionGone(error)
                    || error instanceof SessionLostException
                    || Failures.hasCode(
                            error,
                            ErrorCode.CLAIM_ENDED,
                            ErrorCode.NOT_HOLDER,
                            ErrorCode.NOT_LEADER,
                            ErrorCode.LOCK_NOT_FOUND,
                            ErrorCode.SEMAPHORE_NOT_FOUND,
                            ErrorCode.BARRIER_NOT_FOUND);
            // Closing the session or the client releases the claim as well.
            return hadEnded || error instanceof ClosedException ? completedFuture(!hadEnded) : failedFuture(error);
        });
    }

    private CompletableFuture<Boolean> retry(Call call, CompletableFuture<Boolean> firstTry) {
        var backoff = new Backoff();
        var unused = new AtomicReference<@Nullable CompletableFuture<Boolean>>(firstTry);

        return Futures.repeat(() -> {
            var attempt = Objects.requireNonNullElseGet(unused.getAndSet(null), () -> sendOnce(call));
            return Futures.recover(attempt.thenApply(Optional::of), error -> {
                if (context.transport().isDeniedForGood(error) || Failures.hasCode(error, ErrorCode.INVALID_ARGUMENT)) {
                    Engine.LOG.log(
                            Level.WARNING,
                            objects + " was not released, and lasts as long as its session: " + error.getMessage());
                    return failedFuture(error);
                }

                if (Failures.hasCode(error, ErrorCode.IDEMPOTENCY_KEY_EXPIRED)) {
                    call.forgetIdempotencyKey();
                }
                return Futures.again(context.scheduler()
                        .sleep(backoff.next(), session.keepAlive().ended()));
            });
        });
    }
}
