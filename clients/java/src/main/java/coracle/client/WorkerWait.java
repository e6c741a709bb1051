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
    /** How long acknowledgements travel alone after a receive with them was rejected. */
    private static final Duration SEPARATE_ACKS_PERIOD = Duration.ofMinutes(10);

    private static final Duration WITHDRAWAL_TIMEOUT = Duration.ofSeconds(2);

    private final Source<M> source;
    private final Context context;
    private final Receiver<M> receiver;
    private final Cancellation stopping;
    private final Cancellation withdrawn = new Cancellation();
    private volatile @Nullable Session ownSession;
    private volatile Moment nextSession;
    private volatile Moment separateAcksUntil;
    private volatile boolean isSessionRequired;

    /** {@code stopping} is cancelled when the shutdown starts, and {@code drained} when it awaits no more deliveries. */
    WorkerWait(Source<M> source, Cancellation stopping, Cancellation drained) {
        this.source = source;
        this.stopping = stopping;
        context = source.context();
        receiver = new Receiver<>(source);
        nextSession = context.scheduler().now();
        separateAcksUntil = nextSession;
        drained.onCancel(reason -> context.scheduler()
                .endedWithin(WITHDRAWAL_TIMEOUT, closeSession())
                .whenComplete((value, error) -> withdrawn.cancel(reason)));
    }

    CompletableFuture<List<Job<M>>> receive(int max, Duration visibility) {
        boolean wantsOwn = wantsOwnSession();
        CompletableFuture<Void> prepared = wantsOwn ? prepareSession() : completedFuture(null);
        return prepared.thenCompose(_ -> {
            stopping.check();
            Session own = wantsOwn ? ownSession : null;
            boolean keeps = source.isQueue() && (own != null || source.session() != null);
            Call call = receiver.call(max, Receiver.WAIT_STEP, visibility)
                    .flag("keep", keeps)
                    .flag("detach", own != null);

            var jobs = own == null
                    ? receiver.receive(call, visibility, stopping).thenApply(Receiver.Received::jobs)
                    : waitAs(own, call.query("session", own.id()), visibility);
            return Futures.recover(jobs, error -> {
                if (isSessionRequired || !Failures.hasCode(error, ErrorCode.SESSION_REQUIRED)) {
                    return failedFuture(error);
                }
                isSessionRequired = true;
                return receive(max, visibility);
            });
        });
    }

    private boolean wantsOwnSession() {
        return source.session() == null && (isSessionRequired || nextSession.hasPassed());
    }

    /** Whether a receive may carry acknowledgements, which must not wait for a new session. */
    boolean canCarryAcks() {
        Session own = ownSession;
        boolean lacksSession =
                wantsOwnSession() && (own == null || own.keepAlive().hasEnded());
        return separateAcksUntil.hasPassed() && !lacksSession;
    }

    /** Builds a receive that acknowledges deliveries. It does not wait, which would delay their results. */
    Call acknowledgingCall(int max, Duration visibility, List<String> receipts) {
        Session own = ownSession;
        // Separate acknowledgements are exempt from overload and limits, so a rejection is not worth retrying.
        Call call = receiver.call(max, Duration.ZERO, visibility)
                .query("acks", receipts)
                .failingFast();
        return own == null ? call : call.query("session", own.id()).flag("detach", true);
    }

    /** Sends an {@link #acknowledgingCall}. A shutdown does not cancel it, so that its acknowledgements arrive. */
    CompletableFuture<Receiver.Received<M>> acknowledgeAndReceive(Call call, Duration visibility) {
        Session own = ownSession;
        Cancellation closed = context.engine().background();
        var received = Futures.attempt(() ->
                own == null ? receiver.receive(call, visibility, closed) : receiveAs(own, call, visibility, closed));
        return received.whenComplete((value, error) -> {
            if (error != null && isLasting(Futures.cause(error))) {
                separateAcksUntil = context.scheduler().now().plus(SEPARATE_ACKS_PERIOD);
            }
        });
    }

    /** Whether the next such request would fail too, as when a proxy limits the query. */
    private static boolean isLasting(RuntimeException error) {
        return !Failures.isTemporary(error) && !Failures.isSessionGone(error);
    }

    /** Waits until the last receive is withdrawn. That can end the open deliveries, so they have to be settled first. */
    CompletableFuture<Void> withdraw() {
        return ownSession == null
                ? Futures.ended(receiver.unseenRequeued())
                : CompletableFuture.allOf(
                        context.scheduler().endedWithin(WITHDRAWAL_TIMEOUT, closeSession()), undone());
    }

    /** Waits briefly until the messages of a cancelled receive are back. Requeuing them continues in the background. */
    CompletableFuture<Void> undone() {
        return context.scheduler().endedWithin(WITHDRAWAL_TIMEOUT, receiver.unseenRequeued());
    }

    boolean isUndoing() {
        return !receiver.unseenRequeued().isDone();
    }

    /** Ends the last receive, but leaves the session to the handlers that still run. */
    void abandon(RuntimeException reason) {
        withdrawn.cancel(reason);
    }

    private CompletableFuture<?> closeSession() {
        Session own = ownSession;
        return own == null ? completedFuture(null) : own.end();
    }

    private CompletableFuture<List<Job<M>>> waitAs(Session own, Call call, Duration visibility) {
        // A loss of the session does not cancel this, because its deliveries may outlast the session.
        return receiveAs(own, call, visibility, withdrawn).thenCompose(received -> {
            if (received.jobs().isEmpty() && source.isQueue() && stopping.isCancelled()) {
                // A kept position without a receive would delay the next message.
                call.forgetIdempotencyKey();
                return waitAs(own, call, visibility);
            }
            return completedFuture(received.jobs());
        });
    }

    private CompletableFuture<Receiver.Received<M>> receiveAs(
            Session own, Call call, Duration visibility, Cancellation cancellation) {
        Cancellation sessionEnded = own.keepAlive().ended();
        return Futures.then(
                receiver.receive(call, visibility, cancellation),
                received -> {
                    if (!received.isAttached()) {
                        return completedFuture(received);
                    }

                    isSessionRequired = true;
                    for (Job<M> job : received.jobs()) {
                        Runnable detach = sessionEnded.onCancel(reason -> {
                            if (reason instanceof SessionLostException) {
                                job.delivery().lose(reason.getMessage());
                            }
                        });
                        job.delivery().ended().onCancel(reason -> detach.run());
                    }
                    return completedFuture(received);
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
                Session.openForWorker(context, new Requests.SessionCreate().ttl(Session.DEFAULT_TTL), stopping)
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
