package coracle.client;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.generated.ErrorCode;
import coracle.client.internal.Context;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Backoff;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.function.LongSupplier;

/**
 * Detects losses early. While anything waits for a loss, a long poll on the session triggers a renewal on any change.
 * The poll decides nothing itself: only renewals report losses.
 */
final class LossPoll {
    /** A shorter hold needs no request, and a busy session is polled at most twice a second. */
    private static final Duration DELAY = Duration.ofMillis(500);

    private final Context context;
    private final String path;
    private final Cancellation sessionEnded;
    private final LongSupplier renewedRevision;
    private final Runnable renewNow;
    private int subscribers;
    private Cancellation unwanted = new Cancellation();
    private volatile long seen;

    LossPoll(Context context, String path, Cancellation sessionEnded, LongSupplier renewedRevision, Runnable renewNow) {
        this.context = context;
        this.path = path;
        this.sessionEnded = sessionEnded;
        this.renewedRevision = renewedRevision;
        this.renewNow = renewNow;
    }

    /** Polls until the returned action runs, which must happen only once. */
    Runnable subscribe() {
        Cancellation period;
        synchronized (this) {
            subscribers++;
            if (subscribers > 1) {
                return this::unsubscribe;
            }
            period = new Cancellation();
            unwanted = period;
        }
        sessionEnded.orElse(period, stop -> {
            var backoff = new Backoff();
            return context.scheduler()
                    .sleep(DELAY, stop)
                    .thenCompose(ignored -> Futures.repeat(() -> poll(backoff, stop)));
        });
        return this::unsubscribe;
    }

    private void unsubscribe() {
        Cancellation period;
        synchronized (this) {
            subscribers--;
            if (subscribers > 0) {
                return;
            }
            period = unwanted;
        }
        period.cancel(new CancellationException("nothing waits for a loss"));
    }

    private CompletableFuture<Optional<Boolean>> poll(Backoff backoff, Cancellation stop) {
        Call call = Call.get(path)
                .query("after", Math.max(seen, renewedRevision.getAsLong()))
                .waiting(Context.WAIT_STEP);
        return Futures.then(
                context.transport().send(call, context.timeout(), stop),
                response -> {
                    backoff.reset();
                    response.revision().ifPresent(revision -> seen = revision);
                    if (response.status() == 304) {
                        return completedFuture(Optional.empty());
                    }
                    renewNow.run();
                    return Futures.again(context.scheduler().sleep(DELAY, stop));
                },
                error -> {
                    if (Failures.isSessionGone(error)) {
                        renewNow.run();
                    }
                    if (context.transport().isDeniedForGood(error)
                            || Failures.hasCode(error, ErrorCode.PERMISSION_DENIED)) {
                        Engine.LOG.log(
                                Level.WARNING,
                                "only renewals detect a loss, because polling failed: " + error.getMessage());
                        return completedFuture(Optional.of(true));
                    }
                    return Futures.again(context.scheduler().sleep(DELAY.plus(backoff.next()), stop));
                });
    }
}
