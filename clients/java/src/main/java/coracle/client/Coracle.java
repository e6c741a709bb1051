package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.errors.CoracleException;
import coracle.client.generated.Api;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.json.Text;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;

/**
 * A client of a Coracle cluster. It is thread-safe, so create one and share it.
 *
 * <pre>{@code
 * try (var coracle = new Coracle()) {
 *     coracle.lock("deploy").run(Duration.ofMinutes(1), held -> coracle.kv().put("deployed", "1.4.2", held.fence()));
 * }
 * }</pre>
 *
 * <p>Methods block, and an interrupt cancels them. Every handle also has an {@code async()} view that returns futures.
 * Handles are immutable, and creating one sends no request. All errors are subclasses of {@link CoracleException}.
 */
public final class Coracle implements AutoCloseable {
    /** A wait without a limit. */
    public static final Duration FOREVER = Moment.FOREVER;

    private final Context context;
    private final String description;

    /** Creates a client from the {@code CORACLE_*} environment variables. It connects on the first call. */
    public Coracle() {
        this(Config.fromEnvironment());
    }

    /** Creates a client. It connects on the first call. */
    public Coracle(Config config) {
        this(Arguments.required("the config", config).newContext(), config.toString());
    }

    private Coracle(Context context, String description) {
        this.context = context;
        this.description = description;
    }

    /** Returns a view of this client whose calls have another timeout. Closing the view closes the client. */
    public Coracle withTimeout(Duration timeout) {
        return new Coracle(context.withTimeout(Durations.positive("the timeout", timeout)), description);
    }

    /** Returns a view of this client whose calls carry a W3C trace context. Closing the view closes the client. */
    public Coracle withTraceparent(String traceparent) {
        String checked = Text.header("traceparent", traceparent);
        return new Coracle(new Context(context.engine(), context.timeout(), () -> checked), description);
    }

    public Kv kv() {
        return new Kv(context);
    }

    /** Starts building a transaction. */
    public Txn txn() {
        return new Txn(context);
    }

    /** Opens a session, which is renewed in the background until it is closed. */
    public Session session(Duration ttl) {
        return await(() -> async().session(ttl));
    }

    /** Opens a session with further settings, such as a name. */
    public Session session(Requests.SessionCreate settings) {
        return await(() -> async().session(settings));
    }

    public Lock lock(String name) {
        return new Lock(context, name);
    }

    /** Returns a handle for acquiring several locks atomically. */
    public Locks locks(String... names) {
        return new Locks(context, names);
    }

    public Semaphore semaphore(String name) {
        return new Semaphore(context, name);
    }

    public Election election(String name) {
        return new Election(context, name);
    }

    public Fence fence(String name) {
        return new Fence(context, name);
    }

    public Queue queue(String name) {
        return new Queue(context, name);
    }

    /** Returns a handle for a topic, or for a pattern such as {@code orders.*}. */
    public Topic topic(String name) {
        return new Topic(context, name);
    }

    public Service service(String name) {
        return new Service(context, name);
    }

    public Barrier barrier(String name) {
        return new Barrier(context, name);
    }

    public Latch latch(String name) {
        return new Latch(context, name);
    }

    public Counter counter(String name) {
        return new Counter(context, name);
    }

    /** Returns a handle for a rate limit that refills at a rate such as {@code 100/1m}. Its burst is the rate's count. */
    public RateLimit rate(String name, String rate) {
        return new RateLimit(context, name, rate, null);
    }

    /** Like {@link #rate(String, String)}, with the number of tokens in a full bucket. */
    public RateLimit rate(String name, String rate, long burst) {
        return new RateLimit(context, name, rate, burst);
    }

    public Schedule schedule(String name) {
        return new Schedule(context, name);
    }

    public Group group(String name) {
        return new Group(context, name);
    }

    /** Returns the cluster's health, its object counts, and what needs attention. */
    public Model.Summary summary() {
        return api().summary();
    }

    /** Streams a summary about every 2 s. */
    public Watch<SummaryUpdate> watchSummary() {
        return new Watch<>(context, new SummaryFrames(), WatchOption.collect().heartbeat);
    }

    /** Streams the names of the objects that change, at most once per {@code interval}, which is 50 ms to 1 min. */
    public Watch<ChangesUpdate> changes(EventFilter filter, Duration interval, WatchOption... options) {
        return ChangedNameFrames.watch(context, filter, interval, options);
    }

    /** Returns past events without their values, newest first. The stream reads pages as needed. */
    public Stream<Model.HistoryEvent> history(EventFilter filter) {
        return new HistorySearch(context, filter).stream();
    }

    /** Returns the plain calls for every endpoint, including administration. */
    public Api api() {
        return new Api(context);
    }

    public Async async() {
        return new Async();
    }

    /**
     * Cancels running calls, releases claims, requeues jobs, deregisters instances and stops all threads. It returns
     * within about five seconds. Whatever could not be given back by then expires with its TTL.
     *
     * <p>The block of a blocking {@code run} or {@code call} is interrupted, and an asynchronous one is notified
     * through its claim. Each keeps its claim until it has ended.
     *
     * @throws coracle.client.errors.ClosedException if such a block is still running after two seconds. The client is
     *     closed, and the block's session is left to expire.
     */
    @Override
    public void close() {
        context.join(context.engine()::close);
    }

    @Override
    public String toString() {
        return "Coracle[" + description + "]";
    }

    /**
     * The same client with futures. No thread waits for a response.
     *
     * <p>Cancelling a future that the client returned, or ending it with {@code orTimeout}, cancels the call and cleans
     * up after it. As usual in Java, cancelling a future derived from it does not. Callbacks run on the client's
     * unbounded thread pool, so they may block. To set a handle's options, call them before its own {@code async()}.
     */
    public final class Async {
        private Async() {}

        public Kv.Async kv() {
            return Coracle.this.kv().async();
        }

        /** Starts building a transaction. Finish it with {@link Txn#commitAsync}. */
        public Txn txn() {
            return Coracle.this.txn();
        }

        public CompletableFuture<Session> session(Duration ttl) {
            return session(new Requests.SessionCreate().ttl(Durations.positive("the TTL", ttl)));
        }

        public CompletableFuture<Session> session(Requests.SessionCreate settings) {
            return context.start(cancellation -> Session.open(context, settings, cancellation), Session::end);
        }

        public Lock.Async lock(String name) {
            return Coracle.this.lock(name).async();
        }

        public Claimable.Async locks(String... names) {
            return Coracle.this.locks(names).async();
        }

        public Semaphore.Async semaphore(String name) {
            return Coracle.this.semaphore(name).async();
        }

        public Election.Async election(String name) {
            return Coracle.this.election(name).async();
        }

        public Fence.Async fence(String name) {
            return Coracle.this.fence(name).async();
        }

        public Queue.Async queue(String name) {
            return Coracle.this.queue(name).async();
        }

        public Topic.Async topic(String name) {
            return Coracle.this.topic(name).async();
        }

        public Service.Async service(String name) {
            return Coracle.this.service(name).async();
        }

        public Barrier.Async barrier(String name) {
            return Coracle.this.barrier(name).async();
        }

        public Latch.Async latch(String name) {
            return Coracle.this.latch(name).async();
        }

        public Counter.Async counter(String name) {
            return Coracle.this.counter(name).async();
        }

        public RateLimit.Async rate(String name, String rate) {
            return Coracle.this.rate(name, rate).async();
        }

        public RateLimit.Async rate(String name, String rate, long burst) {
            return Coracle.this.rate(name, rate, burst).async();
        }

        public Schedule.Async schedule(String name) {
            return Coracle.this.schedule(name).async();
        }

        public Group.Async group(String name) {
            return Coracle.this.group(name).async();
        }

        public CompletableFuture<Model.Summary> summary() {
            return api().summary();
        }

        public Watch<SummaryUpdate> watchSummary() {
            return Coracle.this.watchSummary();
        }

        public Watch<ChangesUpdate> changes(EventFilter filter, Duration interval, WatchOption... options) {
            return Coracle.this.changes(filter, interval, options);
        }

        /** Returns up to {@code max} past events, newest first. */
        public CompletableFuture<List<Model.HistoryEvent>> history(EventFilter filter, int max) {
            return new HistorySearch(context, filter).newest(max);
        }

        public Api.Async api() {
            return Coracle.this.api().async();
        }

        public CompletableFuture<Void> close() {
            return context.enter(context.engine()::close);
        }
    }
}
