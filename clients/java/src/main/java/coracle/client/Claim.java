package coracle.client;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.errors.ClaimLostException;
import coracle.client.errors.CoracleException;
import coracle.client.errors.Effect;
import coracle.client.errors.InvalidException;
import coracle.client.generated.Model;
import coracle.client.internal.Context;
import coracle.client.internal.Names;
import coracle.client.internal.concurrent.Blocking;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.PlatformThreads;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/**
 * A held lock, permit or leadership. It is renewed in the background, and never reacquired after a loss.
 *
 * <p>A process can be paused at any moment, so only {@link #fence} reliably stops the writes of a former holder.
 */
public final class Claim implements AutoCloseable {
    /** The grant of one object. */
    record Hold(String family, String name, long token) {
        boolean is(String otherFamily, String otherName, @Nullable Long otherToken) {
            return family.equals(otherFamily)
                    && Long.valueOf(token).equals(otherToken)
                    && Names.mayMatch(name, otherName);
        }
    }

    private final Context context;
    private final Acquisition.Target target;
    private final Release release;
    private final KeepAlive keepAlive;
    private final List<Hold> holds;
    private final long grantRevision;
    private final Cancellation ended = new Cancellation();
    private final AtomicReference<@Nullable CompletableFuture<Void>> releasing = new AtomicReference<>();
    /** The number of transfers in progress. Their responses decide what a missing hold means. */
    private final AtomicInteger transfers = new AtomicInteger();

    /** Completes when the caller releases or transfers the claim. */
    private final CompletableFuture<Void> ending = new CompletableFuture<>();

    private volatile Nesting nesting;

    Claim(
            Context context,
            Acquisition.Target target,
            Release release,
            List<Hold> holds,
            Nesting nesting,
            long grantRevision) {
        this.context = context;
        this.target = target;
        this.release = release;
        this.holds = holds;
        this.nesting = nesting;
        this.grantRevision = grantRevision;
        keepAlive = release.session().keepAlive();

        Runnable stopListening = keepAlive.listen(this::inspect);
        Runnable detach = keepAlive.ended().onCancel(reason -> lose(reason.getMessage(), reason));
        ended.onCancel(reason -> {
            this.nesting = Nesting.NONE;
            stopListening.run();
            detach.run();
        });
    }

    /** Returns the fencing token, which is greater than those of all earlier grants. Store it in 64 bits. */
    public long token() {
        return holds.get(0).token();
    }

    /** Returns the option that makes a write to Coracle fail once this claim has ended. */
    public FencingToken fence() {
        return new FencingToken(holds);
    }

    public Session session() {
        return release.session();
    }

    /** Returns how long the claim's session is certain to last without another renewal, or zero if the claim has ended. */
    public Duration validFor() {
        return ended.isCancelled() ? Duration.ZERO : keepAlive.validFor();
    }

    public boolean isHeld() {
        return !keepAlive.hasEnded() && !ended.isCancelled();
    }

    /**
     * Checks the claim without a request.
     *
     * @throws ClaimLostException if it was lost or released
     */
    public void check() {
        if (!isHeld()) {
            throw loss();
        }
    }

    /** Returns a future that completes when the claim is lost or released. While it is pending, a stream detects a loss early. */
    public CompletableFuture<Void> lost() {
        return keepAlive.whenCancelled(ended);
    }

    /**
     * Releases the claim. An interrupt does not cancel this. If the cluster is unreachable, it fails after the call
     * timeout, and the claim is released later or expires.
     *
     * @throws ClaimLostException if the claim was lost before, so that the work was not protected to its end
     */
    @Override
    public void close() {
        context.join(this::release);
    }

    public CompletableFuture<Void> closeAsync() {
        return context.observe(this::release);
    }

    /**
     * Marks the claim as in use until it is closed, like that of a running block. Closing the client or the session then
     * lets it expire instead of releasing it, so that the next holder does not start at once.
     */
    public void markInUse() {
        PlatformThreads.run(() -> ending.thenRun(session().enterBlock()));
    }

    /**
     * Passes the claim to the session with the ID {@code to}, and ends it here as a release does. If the cluster rejects
     * that, the claim stays held. After an error with an unknown effect, it is lost, and still has to be closed.
     *
     * @throws ClaimLostException if the claim was lost or released before
     */
    public void transfer(String to) {
        Blocking.await(() -> transferAsync(to));
    }

    public CompletableFuture<Void> transferAsync(String to) {
        if (holds.size() > 1) {
            throw new InvalidException("locks that were acquired together cannot be transferred");
        }

        Call call = Call.post("/v1/" + target.family() + "/"
                        + Text.segment(holds.get(0).name()) + "/transfer")
                .query("session", session().id())
                .query("token", token())
                .required("to", to);

        return context.start(cancellation -> {
            if (!isHeld()) {
                return failedFuture(loss());
            }

            transfers.incrementAndGet();
            Runnable expectNoEnd = keepAlive.expectEnd();
            return Futures.then(context.send(call, cancellation), response -> endTransferred(), error -> {
                        transfers.decrementAndGet();
                        if (!(error instanceof CoracleException known && known.effect() == Effect.NONE)) {
                            lose("it may have been transferred", error);
                        }
                        return failedFuture(error);
                    })
                    .whenComplete((value, error) -> expectNoEnd.run());
        });
    }

    private CompletableFuture<Void> endTransferred() {
        releasing.compareAndSet(null, completedFuture(null));
        ended.cancel(new ClaimLostException(target + " was transferred", null));
        ending.complete(null);
        return Futures.ended(release.closeOwnSession());
    }

    boolean isLock() {
        return target.family().equals("locks");
    }

    boolean belongsTo(Context client) {
        return context.engine() == client.engine();
    }

    /** Returns the locks that enclose this one. */
    Nesting nesting() {
        return nesting;
    }

    CompletableFuture<Void> release() {
        var done = new CompletableFuture<Void>();
        var earlier = releasing.compareAndExchange(null, done);
        if (earlier != null) {
            return Futures.ended(earlier);
        }

        boolean wasHeld = isHeld();
        ended.cancel(new ClaimLostException(target + " was released", null));
        // A block that releases its claim early no longer runs under it.
        ending.complete(null);

        // A lost claim is released too, because its other locks and its own session remain.
        var released = release.send(holds.stream()
                .map(hold -> target.release(hold.name()).query("token", hold.token()))
                .toList());
        Futures.forward(
                !wasHeld
                        ? failedFuture(loss())
                        : released.thenAccept(stillHeld -> {
                            if (!stillHeld) {
                                throw new ClaimLostException(
                                        target + " with token " + token() + " had been lost before its release", null);
                            }
                        }),
                done);
        return done;
    }

    /** Runs a short action when the claim is lost, and watches for that, until the returned action runs. */
    Runnable onLoss(Runnable action) {
        Runnable leaveBlock = session().enterBlock();
        ending.thenRun(leaveBlock);
        Runnable stopWatching = keepAlive.watchForLosses();
        Runnable detach = ended.onCancel(reason -> {
            if (releasing.get() == null) {
                action.run();
            }
        });
        return () -> {
            detach.run();
            stopWatching.run();
            leaveBlock.run();
        };
    }

    /** Returns a new exception each time, because callers add suppressed exceptions to it. */
    ClaimLostException loss() {
        RuntimeException reason = ended.reason();
        return reason == null
                ? new ClaimLostException(
                        target + " is lost with its session", keepAlive.ended().reason())
                : new ClaimLostException(reason.getMessage(), reason.getCause());
    }

    private void inspect(Model.SessionRenewed renewed) {
        if (transfers.get() > 0) {
            return;
        }
        for (Hold hold : holds) {
            for (Model.Lost lost : renewed.lost()) {
                if (hold.is(lost.family(), lost.name(), lost.token())) {
                    lose(lost.reason(), null);
                }
            }
            // A response that was read before the grant says nothing about it.
            if (renewed.revision() >= grantRevision
                    && renewed.holds().stream().noneMatch(held -> hold.is(held.family(), held.name(), held.token()))) {
                lose("its session no longer holds it", null);
            }
        }
    }

    private void lose(String why, @Nullable RuntimeException cause) {
        ended.cancel(new ClaimLostException(target + " with token " + token() + " is lost: " + why, cause));
    }

    @Override
    public String toString() {
        return "Claim[" + fence() + (isHeld() ? "" : ", ended") + "]";
    }
}
