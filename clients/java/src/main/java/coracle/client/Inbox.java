package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;
import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Interruption;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.function.Function;

/**
 * Something to receive messages from: a queue or a subscription. Delivery is at least once.
 *
 * @param <M> the full message
 * @param <S> the concrete handle
 */
public abstract sealed class Inbox<M, S> permits Queue, Subscription {
    /** Processes one job. */
    @FunctionalInterface
    public interface Handler<M> {
        void handle(Job<M> job) throws Exception;
    }

    final Source<M> source;
    final Context context;
    final String path;

    Inbox(Source<M> source) {
        this.source = source;
        context = source.context();
        path = source.path();
    }

    abstract S with(Source<M> changed);

    /** Sets how long a crashed receiver's messages stay hidden. The default is the queue's or subscription's setting. */
    public S visibility(Duration timeout) {
        return with(source.withVisibility(Durations.positive("the visibility timeout", timeout)));
    }

    /**
     * Limits how long a worker's handler may run. After the limit, the worker logs a warning, cancels the handler and
     * stops renewing its job. A handler that then stops early counts as failed, and the job of one that keeps running
     * times out. By default there is no limit.
     */
    public S timeLimit(Duration limit) {
        return with(source.withTimeLimit(Durations.positive("the time limit", limit)));
    }

    /** Receives as this session, which a {@code single_active} queue and an exclusive subscription require. */
    public S session(Session session) {
        return with(source.withSession(Arguments.required("the session", session)));
    }

    /**
     * Starts a worker that runs up to {@code concurrency} handlers, each on its own thread.
     *
     * <p>A return acknowledges the job. An exception requeues it with the reason and a growing delay. If the delivery is
     * lost or the worker is closed, the handler's thread is interrupted. A handler that may have noticed the
     * interrupt, and returns with it still set, counts as cancelled. One that finishes anyway calls {@link
     * Thread#interrupted} first.
     */
    public Worker work(int concurrency, Handler<M> handler) {
        Arguments.required("the handler", handler);
        return WorkLoop.start(
                source,
                concurrency,
                (job, stop) -> CompletableFuture.runAsync(
                        () -> {
                            stop.check();
                            var interruption = Interruption.observed();
                            Runnable detach = stop.onCancel(reason -> interruption.start(context.scheduler()));

                            try {
                                handler.handle(job);
                                // It can have stopped early if it saw our interrupt, or the loss of its job.
                                if (interruption.leave()
                                        && (interruption.mayHaveBeenNoticed()
                                                || !job.delivery().isOpen())) {
                                    stop.check();
                                }
                            } catch (Exception error) {
                                throw new CompletionException(error);
                            } finally {
                                detach.run();
                                interruption.leave();
                            }
                        },
                        context.scheduler().bursts()));
    }

    /**
     * Waits for 1 to {@code max} messages, at most 100. The list is empty if {@code wait} ends first. Settle or close
     * each job. One that you drop instead is requeued only after it has been garbage-collected. If you have called
     * {@link Job#message}, which has the receipt, or {@link Job#lost}, it is renewed until it is settled.
     */
    public List<Job<M>> receive(int max, Duration wait) {
        return await(() -> async().receive(max, wait));
    }

    public abstract Async<M> async();

    /** The same calls, returning futures. */
    public abstract static sealed class Async<M> permits Queue.Async, Subscription.Async {
        private final Source<M> source;

        Async(Source<M> source) {
            this.source = source;
        }

        /**
         * Like {@link Inbox#work}, for handlers that return a stage. Instead of an interrupt, {@link Job#check} throws and
         * {@link Job#lost} completes. A handler that may have seen either counts as cancelled, unless it acknowledges the
         * job itself. The stage is cancelled only when the delivery is lost or the client has closed.
         */
        public Worker work(int concurrency, Function<Job<M>, ? extends CompletionStage<?>> handler) {
            Arguments.required("the handler", handler);
            return WorkLoop.start(source, concurrency, (job, stop) -> job.runAsync(handler, stop));
        }

        /** Cancelling the future requeues the messages that arrived for it, without counting a failure. */
        public CompletableFuture<List<Job<M>>> receive(int max, Duration wait) {
            Arguments.positive("the number of messages", max);
            Context context = source.context();
            Context.Deadline deadline = context.deadline(wait);
            var receiver = new Receiver<>(source);

            return context.start(
                    cancellation -> {
                        CompletableFuture<Duration> visibility = source.visibility() != null
                                ? completedFuture(source.visibility())
                                : source.settings(cancellation).thenApply(Source.Settings::visibility);
                        return visibility.thenCompose(timeout -> Futures.repeat(() -> receiver.receive(
                                        receiver.call(max, deadline.step(Receiver.WAIT_STEP), timeout),
                                        timeout,
                                        cancellation)
                                .thenApply(Receiver.Received::jobs)
                                .thenApply(jobs -> {
                                    jobs.forEach(this::requeueOnClose);
                                    return jobs.isEmpty() && !deadline.hasPassed()
                                            ? Optional.empty()
                                            : Optional.of(jobs.stream()
                                                    .map(Job::handOut)
                                                    .toList());
                                })));
                    },
                    jobs -> jobs.forEach(Job::requeue));
        }

        private void requeueOnClose(Job<M> job) {
            Runnable detach = source.context().engine().calls().onCancel(reason -> job.requeue());
            job.delivery().ended().onCancel(reason -> detach.run());
        }
    }
}
