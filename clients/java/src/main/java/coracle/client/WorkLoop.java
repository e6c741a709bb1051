package coracle.client;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.errors.ClosedException;
import coracle.client.errors.CoracleException;
import coracle.client.errors.Effect;
import coracle.client.errors.ProblemException;
import coracle.client.errors.ProtocolException;
import coracle.client.errors.SessionLostException;
import coracle.client.errors.TlsException;
import coracle.client.generated.ErrorCode;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Backoff;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.concurrent.PlatformThreads;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import coracle.client.internal.transport.Rotation;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BiFunction;
import org.jspecify.annotations.Nullable;

/** Receives as many jobs as there are free handlers, runs them, and settles each according to its outcome. */
final class WorkLoop<M> {
    /** How long a stopping worker waits for the handlers that it has cancelled. */
    private static final Duration CANCEL_TIMEOUT = Duration.ofSeconds(3);
    /** How long it waits for acks and nacks, from the same moment. */
    private static final Duration SETTLE_TIMEOUT = Duration.ofSeconds(5);

    private static final Duration SETTINGS_LIFETIME = Duration.ofMinutes(1);
    private static final Duration MAX_RETRY_DELAY = Duration.ofMinutes(1);
    private static final Duration NO_SPACE_DELAY = Duration.ofSeconds(5);

    /** Cancels a handler that has exceeded the time limit. */
    private static final class Overrun extends CancellationException {
        private static final long serialVersionUID = 1;

        Overrun(Duration limit) {
            super("the handler exceeded its time limit of " + Durations.format(limit));
        }
    }

    private final Source<M> source;
    private final Context context;
    private final int concurrency;
    private final BiFunction<Job<M>, Cancellation, CompletableFuture<?>> handler;
    private final WorkerWait<M> waits;
    private final AckBatcher acks;
    private final AckBatcher requeues;
    private final Backoff backoff = new Backoff();
    private final Cancellation stopReceiving = new Cancellation();
    private final Cancellation stopHandlers = new Cancellation();
    /** Is cancelled when a stopping worker has no open delivery left. */
    private final Cancellation drained = new Cancellation();

    private final ClosedException stopped = new ClosedException("the worker was stopped", Effect.NONE);
    /** The running jobs, each with a future that completes when it has been settled. */
    private final Map<Job<M>, CompletableFuture<Void>> running = new ConcurrentHashMap<>();
    /** Those whose handler has not ended. */
    private final Set<Job<M>> handling = ConcurrentHashMap.newKeySet();

    /** The handlers that are not free, because their job is not settled or waits for the next batch of acks. */
    private final AtomicInteger busy = new AtomicInteger();

    private final CompletableFuture<Void> ended = new CompletableFuture<>();
    private volatile CompletableFuture<Void> slotFreed = new CompletableFuture<>();
    private volatile Source.@Nullable Settings settings;
    private Moment settingsExpire;
    /** Whether the last receive returned jobs, so that the next one may find some without waiting. */
    private boolean hasReceivedJobs;

    private WorkLoop(Source<M> inbox, int concurrency, BiFunction<Job<M>, Cancellation, CompletableFuture<?>> handler) {
        source = inbox.stoppedBy(stopReceiving);
        this.concurrency = concurrency;
        this.handler = handler;
        context = source.context();
        waits = new WorkerWait<>(source, stopReceiving, drained);
        acks = new AckBatcher(source, stopReceiving, receipts -> source.settle("ack", receipts), this::free);
        requeues = new AckBatcher(source, stopReceiving, source::requeue, count -> {});
        settingsExpire = context.scheduler().now();
    }

    static <M> Worker start(
            Source<M> source, int concurrency, BiFunction<Job<M>, Cancellation, CompletableFuture<?>> handler) {
        Arguments.positive("the concurrency", concurrency);
        var loop = new WorkLoop<>(source, concurrency, handler);
        PlatformThreads.run(loop::run);
        return new Worker(source.context(), loop);
    }

    CompletableFuture<Void> ended() {
        return ended;
    }

    /** Returns a future that succeeds when the worker has ended in any way. */
    CompletableFuture<Void> stop(Duration grace) {
        stopReceiving.cancel(stopped);
        Runnable cancelTimer = context.scheduler().after(grace, () -> stopHandlers.cancel(stopped));
        return Futures.ended(ended).whenComplete((value, error) -> cancelTimer.run());
    }

    private void run() {
        Runnable detach = context.engine().calls().onCancel(reason -> {
            context.engine().track(ended);
            stopReceiving.cancel(reason);
            stopHandlers.cancel(reason);
        });
        ended.whenComplete((value, error) -> detach.run());
        var receiving = Futures.<Void>repeat(
                        () -> Futures.recover(Futures.again(Futures.attempt(this::step)), this::afterFailure))
                .whenComplete((value, error) -> stopReceiving.cancel(Futures.cause(error)));
        stopReceiving.onCancel(reason -> {
            acks.release();
            finish(receiving, reason);
        });
    }

    private CompletableFuture<?> step() {
        stopReceiving.check();
        // Replace the signal before counting, so that a job that ends in between is not missed.
        var freed = new CompletableFuture<Void>();
        slotFreed = freed;

        var known = settingsExpire.hasPassed() ? null : settings;
        if (known != null && hasReceivedJobs && waits.canCarryAcks()) {
            List<AckBatcher.Ack> finished = acks.take();
            if (!finished.isEmpty()) {
                return acknowledgeAndReceive(finished, known.visibility());
            }
            if (busy.get() >= concurrency) {
                return stopReceiving.bind(freed);
            }
        }

        acks.release();
        hasReceivedJobs = false;
        int free = concurrency - busy.get();
        if (free <= 0) {
            return stopReceiving.bind(freed);
        }
        if (known == null) {
            return source.settings(stopReceiving).thenAccept(loaded -> {
                settings = loaded;
                settingsExpire = context.scheduler().now().plus(SETTINGS_LIFETIME);
            });
        }
        return waits.receive(Math.min(free, Receiver.MAX_MESSAGES), known.visibility())
                .thenAccept(this::handleAll)
                .thenCompose(_ -> handlersStarted());
    }

    /** Never fails. If the cause of an error lasts, the ordinary receive that follows reports it. */
    private CompletableFuture<?> acknowledgeAndReceive(List<AckBatcher.Ack> finished, Duration visibility) {
        int max = Math.min(concurrency - busy.get() + finished.size(), Receiver.MAX_MESSAGES);
        var receipts = finished.stream().map(ack -> ack.delivery().receipt()).toList();
        Call call = waits.acknowledgingCall(max, visibility, receipts);

        return Futures.then(
                waits.acknowledgeAndReceive(call, visibility),
                received -> {
                    // The new jobs come first, because a stopping worker closes its session once it has none.
                    handleAll(received.jobs());
                    acks.settle(finished, received.acks(), false);
                    return handlersStarted();
                },
                error -> {
                    hasReceivedJobs = false;
                    boolean mayBeApplied = call.mayHaveApplied()
                            || (error instanceof CoracleException known && known.effect() == Effect.UNKNOWN);
                    if (mayBeApplied) {
                        warnOfFailedReceive(error);
                    }
                    acks.settle(finished, List.of(), mayBeApplied);
                    return completedFuture(null);
                });
    }

    private void handleAll(List<Job<M>> jobs) {
        backoff.reset();
        hasReceivedJobs = !jobs.isEmpty();
        acks.hold();
        jobs.forEach(this::handle);
    }

    /** Queues the next step behind the handlers, so that those that return at once share one receive. */
    private CompletableFuture<Void> handlersStarted() {
        return hasReceivedJobs
                ? CompletableFuture.runAsync(() -> {}, context.scheduler().bursts())
                : completedFuture(null);
    }

    private CompletableFuture<Optional<Void>> afterFailure(RuntimeException error) {
        stopReceiving.check();
        if (Failures.hasCode(error, ErrorCode.SUBSCRIPTION_BUSY)) {
            // Another session was the exclusive consumer for the whole wait, which is an empty receive.
            backoff.reset();
            return completedFuture(Optional.empty());
        }

        boolean mayPass = Failures.isTemporary(error)
                || context.transport().rotation().mayFixSoon(error)
                || error instanceof ProtocolException
                // The TLS settings have worked before, so the cause is on the server's side.
                || (error instanceof TlsException && settings != null)
                || (error instanceof ProblemException problem && problem.status() >= 500)
                // The next receive has a new session.
                || (source.session() == null
                        && (Failures.isSessionGone(error) || error instanceof SessionLostException))
                || Failures.hasCode(error, ErrorCode.NOT_CONSUMER, ErrorCode.LIMIT_REACHED);
        if (!mayPass) {
            Engine.LOG.log(Level.ERROR, "the worker for " + source.path() + " has stopped", error);
            return failedFuture(error);
        }

        warnOfFailedReceive(error);
        return Futures.again(
                context.scheduler().sleep(Failures.isDenied(error) ? Rotation.POLL : backoff.next(), stopReceiving));
    }

    private void warnOfFailedReceive(RuntimeException error) {
        Engine.LOG.log(
                Level.WARNING,
                "the worker cannot receive from " + source.path() + " and keeps trying: " + error.getMessage());
    }

    private void handle(Job<M> job) {
        var settled = new CompletableFuture<Void>();
        handling.add(job);
        running.put(job, settled);
        busy.incrementAndGet();

        // Closing the session ends its deliveries, so it has to wait for their handlers.
        Session session = source.session();
        if (session != null) {
            settled.thenRun(session.enterBlock());
        }

        var stop = new Cancellation();
        Runnable detach = stopHandlers.onCancel(stop::cancel);
        job.delivery().ended().onCancel(reason -> {
            if (!job.delivery().isSettled()) {
                stop.cancel(reason);
            }
        });
        Runnable cancelLimit = limitTime(job, stop);

        var work = stopReceiving.isCancelled()
                ? CompletableFuture.failedFuture(stopped)
                : Futures.attempt(() -> handler.apply(job, stop).thenApply(result -> null));
        work.handle((value, error) -> {
                    handling.remove(job);
                    cancelLimit.run();
                    // The work is done, so try even after a loss on our clock. The receipt may still be valid.
                    return error == null && !job.delivery().isSettled()
                            ? acks.add(job.delivery())
                            : Futures.attempt(() -> giveBack(job, error, stop.reason()))
                                    .whenComplete((given, failure) -> free(1));
                })
                .thenCompose(next -> next)
                .whenComplete((value, error) -> {
                    if (error != null) {
                        Engine.LOG.log(
                                Level.WARNING,
                                job + " was not settled, and may be delivered again: "
                                        + Futures.cause(error).getMessage());
                    }

                    detach.run();
                    running.remove(job);
                    settled.complete(null);
                    checkDrained();
                });
    }

    private void free(int handlers) {
        busy.addAndGet(-handlers);
        slotFreed.complete(null);
    }

    private void checkDrained() {
        RuntimeException reason = stopReceiving.reason();
        if (reason != null && running.isEmpty()) {
            drained.cancel(reason);
        }
    }

    /** Cancels a handler at the time limit, unless the returned action runs first. */
    private Runnable limitTime(Job<M> job, Cancellation stop) {
        Duration limit = source.timeLimit();
        if (limit == null) {
            return () -> {};
        }
        return context.scheduler().after(limit, () -> {
            var overrun = new Overrun(limit);
            Engine.LOG.log(Level.WARNING, job + ": " + overrun.getMessage());
            job.delivery().stopRenewing();
            stop.cancel(overrun);
        });
    }

    private CompletableFuture<Void> giveBack(
            Job<M> job, @Nullable Throwable failure, @Nullable RuntimeException cancellation) {
        if (failure == null || job.delivery().isSettled()) {
            return completedFuture(null);
        }
        Throwable error =
                failure instanceof CompletionException && failure.getCause() != null ? failure.getCause() : failure;
        if (cancellation instanceof Overrun && job.delivery().isOpen()) {
            return countFailure(job, cancellation.getMessage());
        }
        if (cancellation != null || error == stopped || context.engine().calls().isCancelled()) {
            return job.requeue(requeues::add);
        }
        Engine.LOG.log(Level.WARNING, "the handler failed for " + job, error);
        if (isOutOfSpace(error)) {
            return job.settle(job.nackCall(error.toString(), NO_SPACE_DELAY).query("count", false));
        }
        return countFailure(job, error.toString());
    }

    /** Returns whether a full quota or disk caused the error, which is not the message's fault. */
    private static boolean isOutOfSpace(Throwable error) {
        var seen = new HashSet<Throwable>();
        for (Throwable cause = error; cause != null && seen.add(cause); cause = cause.getCause()) {
            if (cause instanceof ProblemException problem
                    && Failures.hasCode(problem, ErrorCode.QUOTA_EXCEEDED, ErrorCode.DISK_FULL)) {
                return true;
            }
        }
        return false;
    }

    private CompletableFuture<Void> countFailure(Job<M> job, String reason) {
        // Without a delay, a failing message would use up all its deliveries within a second.
        Duration longest =
                Durations.min(Duration.ofSeconds(1L << Math.clamp(job.deliveries() - 1, 0, 10)), MAX_RETRY_DELAY);
        Duration delay = longest.minusMillis(ThreadLocalRandom.current().nextLong(longest.toMillis() / 3));
        return job.settle(job.nackCall(reason, Objects.requireNonNull(settings).hasRetry() ? null : delay));
    }

    private void finish(CompletableFuture<Void> receiving, RuntimeException cause) {
        var settled = Futures.ended(receiving)
                .thenCompose(_ -> Futures.all(List.copyOf(running.values())))
                .thenCompose(_ -> waits.withdraw());
        checkDrained();

        var overdue = new CompletableFuture<Void>();
        stopHandlers.onCancel(_ -> context.scheduler()
                .endedWithin(CANCEL_TIMEOUT, settled)
                .thenCompose(_ -> {
                    waits.abandon(cause);
                    var remaining = handling.isEmpty() ? settled : leaveHandlers(receiving);
                    return context.scheduler().endedWithin(SETTLE_TIMEOUT.minus(CANCEL_TIMEOUT), remaining);
                })
                .thenRun(() -> overdue.complete(null)));

        context.engine()
                .background()
                .waitFor(CompletableFuture.anyOf(settled, overdue))
                .whenComplete((value, error) -> {
                    warnOfUnsettledJobs();
                    if (cause == stopped) {
                        ended.complete(null);
                    } else {
                        ended.completeExceptionally(cause);
                    }
                });
    }

    /** Stops waiting for the handlers that still run. Returns a future that succeeds when the other jobs are settled. */
    private CompletableFuture<Void> leaveHandlers(CompletableFuture<Void> receiving) {
        // Requeuing a job would let another worker overlap with its handler.
        handling.forEach(job -> Engine.LOG.log(Level.WARNING, job + " outlasts its worker, and stays in flight"));
        return Futures.ended(receiving)
                .thenCompose(_ -> CompletableFuture.allOf(Futures.all(settlements()), waits.undone()));
    }

    private void warnOfUnsettledJobs() {
        int count = settlements().size();
        if (count > 0) {
            Engine.LOG.log(
                    Level.WARNING,
                    "the worker for " + source.path() + " has ended before " + count
                            + " of its jobs were settled, so they may be delivered again");
        }

        if (waits.isUndoing()) {
            Engine.LOG.log(
                    Level.WARNING,
                    "a cancelled receive from " + source.path() + " is not undone yet; if the process ends first,"
                            + " any messages that it took stay in flight until they time out");
        }
    }

    /** Returns the futures of the jobs that only wait for their ack or nack. */
    private List<CompletableFuture<Void>> settlements() {
        return running.entrySet().stream()
                .filter(entry -> !handling.contains(entry.getKey()))
                .map(Map.Entry::getValue)
                .toList();
    }
}
