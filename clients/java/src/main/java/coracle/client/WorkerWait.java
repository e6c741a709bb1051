package coracle.client;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.errors.SessionLostException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Requests;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/**
 * Makes a worker's receives, one at a time. They name a session, with which an idle worker keeps its position without
 * writing, and whose end withdraws a receive even if a proxy keeps that request open.
 */
final class WorkerWait<M> {
    /** How long a worker assumes that the server is too old to keep its position. */
    private static final Duration KEEP_RETRY_INTERVAL = Duration.ofMinutes(10);

    /** Stays clear of the 1,000 items that can be attached to a session. */
    private static final int MAX_SESSION_CONCURRENCY = 900;

    private static final Duration MAX_SESSION_TTL = Duration.ofHours(24);
    private static final Duration WITHDRAWAL_TIMEOUT = Duration.ofSeconds(2);

    private final Source<M> source;
    private final Context context;
    private final Receiver<M> receiver;
    private final boolean wantsOwnSession;
    private final Cancellation stopping;
    private final Cancellation drained;
    private volatile @Nullable Session ownSession;
    private volatile Moment nextSession;
    private volatile Moment nextKeep;

    /** {@code stopping} is cancelled when the shutdown starts, and {@code drained} when it awaits no more deliveries. */
    WorkerWait(Source<M> source, int concurrency, Cancellation stopping, Cancellation drained) {
        this.source = source;
        this.stopping = stopping;
        this.drained = drained;
        context = source.context();
        receiver = new Receiver<>(source);
        wantsOwnSession = source.session() == null && concurrency <= MAX_SESSION_CONCURRENCY;
        nextSession = context.scheduler().now();
        nextKeep = nextSession;
    }

    CompletableFuture<List<Job<M>>> receive(int max, Duration visibility) {
        return prepareSession(visibility).thenCompose(ignored -> {
            stopping.check();
            Session own = ownSession;
            Call call = receiver.call(max, Receiver.WAIT_STEP, visibility);
            boolean keeps = source.isQueue() && (own != null || source.session() != null) && nextKeep.hasPassed();
            call.flag("keep", keeps);
            var jobs = own == null ? receiver.receive(call, visibility, stopping) : receiveAs(own, call, visibility);
            return Futures.recover(jobs, error -> {
                if (!keeps || !Failures.hasCode(error, ErrorCode.UNKNOWN_PARAMETER)) {
                    return failedFuture(error);
                }
                nextKeep = context.scheduler().now().plus(KEEP_RETRY_INTERVAL);
                return receive(max, visibility);
            });
        });
    }

    /** Withdraws the last receive. This ends the open deliveries too, so they have to be settled first. */
    CompletableFuture<Void> withdraw() {
        Session own = ownSession;
        return own == null
                ? Futures.ended(receiver.unseenRequeued())
                : context.scheduler().endedWithin(WITHDRAWAL_TIMEOUT, own.end());
    }

    private CompletableFuture<List<Job<M>>> receiveAs(Session own, Call call, Duration visibility) {
        Cancellation sessionEnded = own.keepAlive().ended();
        call.query("session", own.id());
        return Futures.then(
                drained.orElse(sessionEnded, stop -> receiver.send(call, visibility, stop)),
                jobs -> {
                    if (jobs.isEmpty() && source.isQueue() && stopping.isCancelled()) {
                        // A kept position without a receive would delay the next message.
                        call.forgetIdempotencyKey();
                        return receiveAs(own, call, visibility);
                    }
                    for (Job<M> job : jobs) {
                        Runnable detach = sessionEnded.onCancel(reason -> {
                            if (reason instanceof SessionLostException) {
                                job.delivery().lose(reason.getMessage());
                            }
                        });
                        job.delivery().ended().onCancel(reason -> detach.run());
                    }
                    return completedFuture(jobs);
                },
                error -> {
                    if (Failures.isSessionGone(error)) {
                        own.keepAlive().noteGone(error);
                    }
                    return failedFuture(error);
                });
    }

    private CompletableFuture<Void> prepareSession(Duration visibility) {
        Session own = ownSession;
        if (own != null && own.keepAlive().hasEnded()) {
            // The cluster may still have the session, and its position in the wait queue.
            own.end();
            ownSession = null;
        }
        if (ownSession != null || !wantsOwnSession || !nextSession.hasPassed()) {
            return completedFuture(null);
        }
        // With a renewal every third of this TTL, the session outlasts any outage that a delivery would.
        Duration ttl = Durations.max(
                Durations.min(visibility.multipliedBy(3).dividedBy(2), MAX_SESSION_TTL), Session.DEFAULT_TTL);
        return Futures.recover(
                Session.openForWorker(context, new Requests.SessionCreate().ttl(ttl), stopping)
                        .thenAccept(opened -> {
                            ownSession = opened;
                        }),
                error -> {
                    if (!Failures.hasCode(
                            error, ErrorCode.QUOTA_EXCEEDED, ErrorCode.DISK_FULL, ErrorCode.LIMIT_REACHED)) {
                        return failedFuture(error);
                    }
                    // A full cluster needs its workers most.
                    nextSession = context.scheduler().now().plus(Receiver.WAIT_STEP);
                    return completedFuture(null);
                });
    }
}
