package coracle.client;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.errors.ClosedException;
import coracle.client.errors.Effect;
import coracle.client.errors.SessionLostException;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.json.Fields;
import coracle.client.internal.json.RequestBody;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import coracle.client.internal.transport.Response;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/**
 * A session that is renewed in the background every third of its TTL. Keys and claims that are attached to it end with
 * it. A lost session is never reopened.
 */
public final class Session implements AutoCloseable {
    static final Duration DEFAULT_TTL = Duration.ofSeconds(15);
    private static final Duration BLOCK_TIMEOUT = Duration.ofSeconds(2);

    /** The state of a session according to the local clock. */
    public enum State {
        /** Renewals are succeeding. */
        ACTIVE,
        /** The last renewal failed. The session remains valid for {@link Session#validFor}. */
        SUSPENDED,
        /** The session has ended or was closed. This is permanent. */
        LOST
    }

    private final Context context;
    private final String id;
    private final KeepAlive keepAlive;
    private final Set<CompletableFuture<Void>> blocks = ConcurrentHashMap.newKeySet();
    private final AtomicReference<@Nullable CompletableFuture<Void>> closing = new AtomicReference<>();
    private volatile boolean isShared;
    /** Whether the server ends the session with its claim, because it is private and has nothing else. */
    private volatile boolean endsWithClaim;

    private Session(Context context, String id, Duration ttl, long revision, Moment validUntil) {
        this.context = context;
        this.id = id;
        keepAlive = new KeepAlive(context, id, ttl, revision, validUntil);
        keepAlive.start();
    }

    /** Takes over the private session that the server has opened for a grant. */
    static Session adopt(Context context, Response grant, Duration ttl) {
        Session session = grant.decode(json -> {
            var fields = new Fields(json);
            String id = fields.required("session", Fields.STRING);
            Moment validUntil = grant.sent().plus(fields.required("valid_for", Fields.DURATION));
            return new Session(context, id, ttl, grant.revision().orElse(0L), validUntil);
        });
        session.endsWithClaim = true;
        return session.until(context.engine().calls(), session::end);
    }

    static CompletableFuture<Session> open(
            Context context, Requests.SessionCreate settings, Cancellation cancellation) {
        return create(context, settings, cancellation)
                .thenApply(session -> session.until(context.engine().calls(), session::end));
    }

    /** Opens a session that outlasts the start of the client's closing, so that its worker can settle its deliveries. */
    static CompletableFuture<Session> openForWorker(
            Context context, Requests.SessionCreate settings, Cancellation cancellation) {
        return create(context, settings, cancellation)
                .thenApply(session -> session.until(context.engine().background(), session.keepAlive.ended()::cancel));
    }

    private static CompletableFuture<Session> create(
            Context context, Requests.SessionCreate settings, Cancellation cancellation) {
        var body = RequestBody.copyFields(Arguments.required("the settings", settings));
        body.putIfAbsent("name", SessionNames.DEFAULT);

        return context.send(Call.post("/v1/sessions").json(body), cancellation).thenApply(response -> {
            var created = response.decode(Model.SessionCreated::fromJson);
            Moment validUntil = response.sent().plus(created.validFor());
            return new Session(context, created.id(), created.ttl(), created.revision(), validUntil);
        });
    }

    private Session until(Cancellation signal, Consumer<RuntimeException> ending) {
        Runnable detach = signal.onCancel(ending);
        keepAlive.ended().onCancel(reason -> detach.run());
        return this;
    }

    public String id() {
        return id;
    }

    public State state() {
        return keepAlive.state();
    }

    /** Returns how long the session is certain to last without another renewal. */
    public Duration validFor() {
        return keepAlive.validFor();
    }

    /**
     * Checks the session without a request.
     *
     * @throws SessionLostException if it is lost
     * @throws ClosedException if it or the client was closed
     */
    public void check() {
        keepAlive.check();
    }

    /** Returns a future that completes when the session is lost or closed. While it is pending, a stream detects that early. */
    public CompletableFuture<Void> lost() {
        return keepAlive.whenCancelled(keepAlive.ended());
    }

    /**
     * Sends the work's progress after the next renewal, for a session that was opened with {@code stallAfter}. If the
     * server rejects the report, a warning is logged.
     */
    public void reportProgress(Requests.Progress progress) {
        keepAlive.report(Arguments.required("the progress", progress));
    }

    /**
     * Ends the session, which releases its claims and deletes its keys. An interrupt does not cancel this.
     *
     * <p>A block that runs under one of the claims is notified. If it is still running after two seconds, this logs a
     * warning and returns, and the session ends with the block or with its TTL.
     */
    @Override
    public void close() {
        context.join(this::end);
    }

    public CompletableFuture<Void> closeAsync() {
        return context.observe(this::end);
    }

    /** Marks a block as running under one of this session's claims, until the returned action runs. */
    Runnable enterBlock() {
        var left = new CompletableFuture<Void>();
        blocks.add(left);
        return () -> {
            blocks.remove(left);
            left.complete(null);
        };
    }

    boolean isClosing() {
        return closing.get() != null;
    }

    /** Returns how long the claims of a session that has just been closed last for its running blocks. */
    Duration timeLeftForBlocks() {
        Duration left = keepAlive.untilExpiry();
        return left.compareTo(BLOCK_TIMEOUT) > 0 ? left : BLOCK_TIMEOUT;
    }

    /** Records that the application has passed this session to a claim. */
    void markShared() {
        isShared = true;
        passOn();
    }

    /** Returns the ID for a call of the application, which may attach more to the session. */
    String passOn() {
        endsWithClaim = false;
        return id;
    }

    boolean isShared() {
        return isShared;
    }

    KeepAlive keepAlive() {
        return keepAlive;
    }

    CompletableFuture<Void> end() {
        return end(closed());
    }

    /** Ends the session of a claim that was just released. That takes no request if the session has ended with it. */
    CompletableFuture<Void> endAfterRelease() {
        if (endsWithClaim && closing.compareAndSet(null, completedFuture(null))) {
            keepAlive.ended().cancel(closed());
        }
        return end();
    }

    private ClosedException closed() {
        return new ClosedException("session " + id + " is closed", Effect.NONE);
    }

    private CompletableFuture<Void> end(RuntimeException reason) {
        var done = new CompletableFuture<Void>();
        var earlier = closing.compareAndExchange(null, done);
        if (earlier != null) {
            return earlier;
        }

        boolean wasLost = state() == State.LOST;
        keepAlive.ended().cancel(reason);

        // After a loss on our clock, the cluster may still have the session. Waiting for that is pointless.
        Call delete = Call.delete("/v1/sessions/" + Text.segment(id));
        Engine engine = context.engine();
        var deleted = engine.track(waitForBlocks(!wasLost).thenCompose(haveEnded -> {
            if (haveEnded) {
                return context.cleanUp(delete);
            }
            if (engine.calls().isCancelled()) {
                engine.leaveToExpire(id);
            } else {
                Engine.LOG.log(Level.WARNING, "session " + id + " ends with its running block, or with its TTL");
                Futures.all(List.copyOf(blocks)).thenRun(() -> context.cleanUp(delete));
            }
            return completedFuture(null);
        }));

        Futures.forward(
                wasLost
                        ? completedFuture(null)
                        : Futures.then(
                                deleted,
                                response -> completedFuture(null),
                                error -> Failures.isSessionGone(error) ? completedFuture(null) : failedFuture(error)),
                done);
        return done;
    }

    /** Gives the notified blocks time to stop before their claims pass to other clients. Returns whether all did. */
    private CompletableFuture<Boolean> waitForBlocks(boolean renews) {
        var left = Futures.all(List.copyOf(blocks));
        if (left.isDone()) {
            return completedFuture(true);
        }
        Runnable stopRenewing = renews ? keepAlive.prolong() : () -> {};
        return context.scheduler().endedWithin(BLOCK_TIMEOUT, left).thenApply(_ -> {
            stopRenewing.run();
            return left.isDone();
        });
    }

    @Override
    public String toString() {
        return "Session[" + id + ", " + state() + "]";
    }
}
