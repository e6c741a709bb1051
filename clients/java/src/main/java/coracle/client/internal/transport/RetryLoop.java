package coracle.client.internal.transport;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.errors.ClosedException;
import coracle.client.errors.CoracleException;
import coracle.client.errors.Effect;
import coracle.client.errors.UnreachableException;
import coracle.client.internal.concurrent.Backoff;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Scheduler;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** The attempts of one call. It decides when to give up, and whether the call may have taken effect. */
final class RetryLoop {
    /** Replaces an attempt, which {@code alone} would make. The call ends after {@code left}. */
    interface SharedAttempt {
        CompletableFuture<Response> make(Supplier<CompletableFuture<Response>> alone, Duration left);
    }

    private final Transport transport;
    private final Scheduler scheduler;
    private final IdempotencyKeys keys;
    private final Call call;
    private final Transport.Kind kind;
    private final Cancellation cancellation;
    private final Backoff backoff = new Backoff();
    private final AtomicBoolean mayReauthenticate = new AtomicBoolean(true);
    private final RetriedWait waits;
    private final long startNanos = System.nanoTime();
    private long endNanos;
    private boolean mayReplaceKey;
    private boolean mayHaveApplied;
    private int misconfigured;
    private @Nullable AttemptFailure previous;

    RetryLoop(
            Transport transport,
            Scheduler scheduler,
            IdempotencyKeys keys,
            Call call,
            Transport.Kind kind,
            Cancellation cancellation) {
        this.transport = transport;
        this.scheduler = scheduler;
        this.keys = keys;
        this.call = call;
        this.kind = kind;
        this.cancellation = cancellation;
        waits = new RetriedWait(call.waitTime());
    }

    CompletableFuture<Response> run(Duration timeout, SharedAttempt shared) {
        endNanos = System.nanoTime() + timeout.plus(call.idleTime()).toNanos();
        if (call.lacksIdempotencyKey()) {
            call.setIdempotencyKey(keys.next(scheduler.now()));
            mayReplaceKey = true;
        }
        return Futures.repeat(() -> {
            if (cancellation.isCancelled()) {
                throw withEffect(Objects.requireNonNull(cancellation.reason()), mayHaveApplied);
            }
            var attempt = call.needsOwnRequest() ? attempt(timeout) : shared.make(() -> attempt(timeout), left());
            return Futures.recover(attempt.thenApply(Optional::of), this::afterFailure);
        });
    }

    private CompletableFuture<Response> attempt(Duration timeout) {
        Duration limit = Durations.min(Durations.min(Transport.ATTEMPT_TIMEOUT, timeout), left());
        Call next = call.withWait(waits.next());
        var extensible = new AttemptLimit(
                limit.plus(next.idleTime()), () -> Durations.min(Transport.ATTEMPT_TIMEOUT, left()), stopping());
        return transport.attempt(next, kind, extensible, cancellation, mayReauthenticate);
    }

    /** If the cluster may only be slow, shortened attempts would all fail. */
    private Cancellation stopping() {
        Duration elapsed = Duration.ofNanos(System.nanoTime() - startNanos);
        Duration longest = Durations.max(elapsed, transport.probeInterval().get());
        return longest.compareTo(AttemptLimit.HURRIED) < 0 ? call.stopping() : new Cancellation();
    }

    private CompletableFuture<Optional<Response>> afterFailure(RuntimeException error) {
        if (!(error instanceof AttemptFailure failure)) {
            throw withEffect(error, mayHaveApplied || (error instanceof ClosedException && !call.isRead()));
        }

        // No earlier attempt can have been applied, so a new key cannot cause a duplicate.
        if (mayReplaceKey && !mayHaveApplied && keys.adaptTo(failure)) {
            mayReplaceKey = false;
            call.setIdempotencyKey(keys.next(scheduler.now()));
            return completedFuture(Optional.empty());
        }

        if (failure.effect() == Effect.UNKNOWN) {
            mayHaveApplied = true;
            call.noteUnknownEffect();
        }
        misconfigured = failure.isMisconfiguration() ? misconfigured + 1 : 0;
        if (failure.next() == AttemptFailure.Next.GIVE_UP
                || (call.failsFast() && !mayHaveApplied)
                || transport.hasTriedAll(misconfigured)) {
            throw failure.finalError(mayHaveApplied);
        }

        // A pause never uses up the remaining time, unless the server asks for it.
        Duration left = left();
        Duration pause = backoff.next();
        if (pause.compareTo(left) >= 0 && left.toMillis() > 200) {
            pause = left.dividedBy(2);
        }
        pause = Durations.max(pause, failure.retryAfter());

        if (pause.compareTo(left) >= 0) {
            // An attempt that the deadline cut short is less informative than the failure before it.
            boolean isCutShort = left.isZero() && failure.status() == 0 && previous != null;
            throw (isCutShort ? previous : failure).finalError(mayHaveApplied);
        }

        previous = failure;
        return Futures.again(Futures.ended(scheduler.sleep(pause, cancellation)));
    }

    private Duration left() {
        return Duration.ofNanos(Math.max(0, endNanos - System.nanoTime()));
    }

    /** Corrects the effect of an error that does not come from an attempt of this call, such as a failed login. */
    private RuntimeException withEffect(RuntimeException error, boolean isUnknown) {
        if (error instanceof ClosedException closed && closed.effect() == Effect.NONE) {
            return new ClosedException(closed.getMessage(), isUnknown ? Effect.UNKNOWN : Effect.NONE);
        }
        if (error instanceof CoracleException other
                && error != cancellation.reason()
                && isUnknown != (other.effect() == Effect.UNKNOWN)) {
            return new UnreachableException(
                    call + ": cannot authenticate", isUnknown ? Effect.UNKNOWN : Effect.NONE, other);
        }
        return error;
    }
}
