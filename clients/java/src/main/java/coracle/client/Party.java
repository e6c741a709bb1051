package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;
import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.errors.NotAcquiredException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Fields;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;

/** A participant inside a double barrier. Its session is renewed until it leaves or is closed. */
public final class Party implements AutoCloseable {
    private final Context context;
    private final String path;
    private final String id;
    private final Release release;
    private final AtomicBoolean hasEnded = new AtomicBoolean();
    private volatile boolean hasFinished;
    private volatile @Nullable Long generation;
    private volatile Barrier.@Nullable Arrival entered;

    Party(Context context, String path, String id, Release release) {
        this.context = context;
        this.path = path;
        this.id = id;
        this.release = release;
    }

    /** Returns the generation, and this party's index in the order of arrival. */
    public Barrier.Arrival entered() {
        return Objects.requireNonNull(entered);
    }

    public Session session() {
        return release.session();
    }

    /**
     * Leaves, and waits until all parties have left. Returns false if some are still inside after {@code wait}. Once
     * none is, it fails with {@code barrier_broken} if one has failed or died. This party has left in either case.
     */
    public boolean leave(Duration wait) {
        return await(() -> leaveAsync(wait));
    }

    /** The same as {@link #leave}. */
    public boolean leaveStrict(Duration wait) {
        return leave(wait);
    }

    public CompletableFuture<Boolean> leaveStrictAsync(Duration wait) {
        return leaveAsync(wait);
    }

    public CompletableFuture<Boolean> leaveAsync(Duration wait) {
        Context.Deadline deadline = context.deadline(wait);
        hasFinished = true;
        return context.start(cancellation -> Futures.repeat(() -> {
                    session().check();
                    Call call = release.identify(leaveCall()).waiting(deadline.step(Context.WAIT_STEP));
                    return context.send(call, cancellation).thenApply(response -> {
                        boolean haveAllLeft =
                                response.decode(Model.Leaving::fromJson).inside() == 0 || !response.isPending();
                        return haveAllLeft || deadline.hasPassed() ? Optional.of(haveAllLeft) : Optional.empty();
                    });
                })
                .thenApply(haveAllLeft -> {
                    pass();
                    return haveAllLeft;
                }));
    }

    /**
     * Leaves without waiting for the others, unless this party has already left. Without an earlier {@link #leave}, as
     * after an exception, the party counts as failed.
     */
    @Override
    public void close() {
        context.join(this::withdraw);
    }

    public CompletableFuture<Void> closeAsync() {
        return context.observe(this::withdraw);
    }

    CompletableFuture<Party> enter(Duration wait, Cancellation cancellation) {
        Context.Deadline deadline = context.deadline(wait);
        var admitted =
                cancellation.orElse(session().keepAlive().ended(), stop -> Futures.repeat(() -> step(deadline, stop)));
        return Futures.recover(
                admitted,
                error -> release.withdraw(
                        List.of(withdrawal()),
                        Failures.hasCode(error, ErrorCode.BARRIER_WAITING)
                                ? new NotAcquiredException(error.getMessage(), error)
                                : error));
    }

    private CompletableFuture<Optional<Party>> step(Context.Deadline deadline, Cancellation stop) {
        Duration step = deadline.step(Context.WAIT_STEP);
        Call call = Call.post(path + "/enter")
                .query("id", id)
                .query("generation", generation)
                .waiting(step)
                .flag("keep", !step.isZero());

        return release.request(call, stop).thenApply(response -> {
            if (!response.isPending()) {
                entered = response.decode(json -> {
                    var fields = new Fields(json);
                    return new Barrier.Arrival(
                            fields.required("generation", Fields.LONG), fields.optional("index", Fields.LONG));
                });
                generation = entered().generation();
                return Optional.of(this);
            }

            var entering = response.decode(Model.EnteredOrEntering::fromJson);
            generation = entering.generation();
            if (deadline.hasPassed()) {
                throw new NotAcquiredException(
                        "only " + entering.waiting() + " of " + entering.parties() + " parties arrived at " + path
                                + " within the wait",
                        null);
            }
            return Optional.empty();
        });
    }

    /** Ends a party that has nothing left to give back but its session. */
    Barrier.Arrival pass() {
        hasEnded.set(true);
        release.closeOwnSession();
        return entered();
    }

    CompletableFuture<Void> withdraw() {
        return hasEnded.getAndSet(true)
                ? completedFuture(null)
                : release.send(List.of(withdrawal())).thenAccept(wasInside -> {});
    }

    /** A party that gives up its wait can already be inside too, if the last one has just arrived. */
    private Call withdrawal() {
        // A withdrawal only cleans up, so other parties must not make it fail.
        return leaveCall().flag("failed", !hasFinished).query("strict", false);
    }

    private Call leaveCall() {
        return Call.post(path + "/leave").query("id", id).query("generation", generation);
    }
}
