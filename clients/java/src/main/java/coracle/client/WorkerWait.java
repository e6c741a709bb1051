package coracle.client;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.errors.SessionLostException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Requests;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Cancellation;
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
 * writing, and whose end withdraws a receive even if a proxy keeps that request open. The session is short, so
 * deliveries are detached from it unless the server requires otherwise.
 */
final class WorkerWait<M> {
    /** How long a worker assumes that the server is too old for {@code keep} and {@code detach}. */
    private static final Duration LEGACY_INTERVAL = Duration.ofMinutes(10);

    private static final Duration WITHDRAWAL_TIMEOUT = Duration.ofSeconds(2);

    private final Source<M> source;
    private final Context context;
    private final Receiver<M> receiver;
    private final Cancellation stopping;
    private final Cancellation withdrawn = new Cancellation();
    private volatile @Nullable Session ownSession;
    private volatile Moment nextSession;
    private volatile Moment legacyUntil;
    private volatile boolean isSessionRequired;

    /** {@code stopping} is cancelled when the shutdown starts, and {@code drained} when it awaits no more deliveries. */
    WorkerWait(Source<M> source, Cancellation stopping, Cancellation drained) {
        this.source = source;
        this.stopping = stopping;
        context = source.context();
        receiver = new Receiver<>(source);
        nextSession = context.scheduler().now();
        legacyUntil = nextSession;
        drained.onCancel(reason -> context.scheduler()
                .endedWithin(WITHDRAWAL_TIMEOUT, closeSession())
                .whenComplete((value, error) -> withdrawn.cancel(reason)));
    }

    CompletableFuture<List<Job<M>>> receive(int max, Duration visibility) {
        boolean isLegacy = !legacyUntil.hasPassed();
        boolean wantsOwn = source.session() == null && (isSessionRequired || (!isLegacy && nextSession.hasPassed()));
        CompletableFuture<Void> prepared = wantsOwn ? prepareSession() : completedFuture(null);
        return prepared.thenCompose(ignored -> {
            stopping.check();
            Session own = wantsOwn ? ownSession : null;
            boolean keeps = source.isQueue() && (own != null || source.session() != null) && !isLegacy;
            boolean detaches = own != null && !isLegacy;
            Call call = receiver.call(max, Receiver.WAIT_STEP, visibility)
                    .flag("keep", keeps)
                    .flag("detach", detaches);

            var jobs = own == null ? receiver.receive(call, visibility, stopping) : receiveAs(own, call, visibility);
            return Futures.recover(jobs, error -> {
                if ((keeps || detaches) && Failures.hasCode(error, ErrorCode.UNKNOWN_PARAMETER)) {
                    legacyUntil = context.scheduler().now().plus(LEGACY_INTERVAL);
                } else if (!isSessionRequired && Failures.hasCode(error, ErrorCode.SESSION_REQUIRED)) {
                    isSessionRequired = true;
                } else {
                    return failedFuture(error);
                }
                return receive(max, visibility);
            });
        });
    }

    /** Waits until the last receive is withdrawn. That can end the open deliveries, so they have to be settled first. */
    CompletableFuture<Void> withdraw() {
        CompletableFuture<Void> requeued = Futures.ended(receiver.unseenRequeued());
        return ownSession == null
                ? requeued
                : context.scheduler()
                        .endedWithin(WITHDRAWAL_TIMEOUT, CompletableFuture.allOf(closeSession(), requeued));
    }

    /** Ends the last receive, but leaves the session to the handlers that still run. */
    void abandon(RuntimeException reason) {
        withdrawn.cancel(reason);
    }

    private CompletableFuture<?> closeSession() {
        Session own = ownSession;
        return own == null ? completedFuture(null) : own.end();
    }

    private CompletableFuture<List<Job<M>>> receiveAs(Session own, Call call, Duration visibility) {
        Cancellation sessionEnded = own.keepAlive().ended();
        call.query("session", own.id());
        return Futures.then(
                // A loss of the session does not cancel this, because its deliveries may outlast the session.
                receiver.receive(call, visibility, withdrawn),
                jobs -> {
                    if (jobs.isEmpty() && source.isQueue() && stopping.isCancelled()) {
                        // A kept position without a receive would delay the next message.
                        call.forgetIdempotencyKey();
                        return receiveAs(own, call, visibility);
                    }
                    if (!receiver.wasAttached()) {
                        return completedFuture(jobs);
                    }

                    isSessionRequired = true;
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

    private CompletableFuture<Void> prepareSession() {
        Session own = ownSession;
        if (own != null && own.keepAlive().hasEnded()) {
            // The cluster may still have the session, and its position in the wait queue.
            own.end();
            ownSession = null;
        }
        if (ownSession != null) {
            return completedFuture(null);
        }
        return Futures.recover(
                Session.openForWorker(
                                context,
                                new Requests.SessionCreate()
                                        .ttl(Session.DEFAULT_TTL)
                                        .name(SessionNames.of(source.path())),
                                stopping)
                        .thenAccept(opened -> {
                            ownSession = opened;
                        }),
                error -> {
                    if (isSessionRequired
                            || !Failures.hasCode(
                                    error, ErrorCode.QUOTA_EXCEEDED, ErrorCode.DISK_FULL, ErrorCode.LIMIT_REACHED)) {
                        return failedFuture(error);
                    }
                    // A full cluster needs its workers most.
                    nextSession = context.scheduler().now().plus(Receiver.WAIT_STEP);
                    return completedFuture(null);
                });
    }
}
