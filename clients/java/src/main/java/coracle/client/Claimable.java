package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.errors.ClaimLostException;
import coracle.client.errors.Effect;
import coracle.client.errors.InterruptedCallException;
import coracle.client.errors.NotAcquiredException;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Interruption;
import coracle.client.internal.concurrent.PlatformThreads;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/**
 * Something that a session can hold: a lock, several locks, permits or leadership.
 *
 * <p>Each claim opens its own session unless it is given one, so two threads exclude each other and nothing is
 * reentrant. A wait of {@link Duration#ZERO} does not wait, and {@link Coracle#FOREVER} has no limit.
 *
 * @param <S> the concrete handle
 */
public abstract sealed class Claimable<S> permits Lock, Locks, Semaphore, Election {
    /** Work that runs while a claim is held. */
    @FunctionalInterface
    public interface Block<E extends Exception> {
        void run(Claim held) throws E, InterruptedException;
    }

    /** Work that runs while a claim is held, and has a result. */
    @FunctionalInterface
    public interface Computation<T extends @Nullable Object, E extends Exception> {
        T call(Claim held) throws E, InterruptedException;
    }

    final Context context;
    final ClaimSettings settings;

    Claimable(Context context, ClaimSettings settings) {
        this.context = context;
        this.settings = settings;
    }

    abstract S with(ClaimSettings changed);

    abstract Acquisition.Target target();

    /** Sets the TTL of the claim's own session, 15 s by default. After a crash, the claim lasts about this long. */
    public S ttl(Duration ttl) {
        return with(settings.withTtl(ttl));
    }

    /** Uses an existing session. Claims of one session on the same object share one hold, and do not exclude each other. */
    public S session(Session session) {
        return with(settings.withSession(session));
    }

    /** Sets the name under which other clients see the holder. */
    public S owner(String owner) {
        return with(settings.withOwner(owner));
    }

    /**
     * Waits for the grant. Close the claim to release it.
     *
     * @throws NotAcquiredException if it was not granted within {@code wait}
     */
    public Claim acquire(Duration wait) {
        // The claim can be handed to another thread, so this thread's blocks wait only for its grant.
        return acquire(wait, settings.nesting());
    }

    private Claim acquire(Duration wait, Nesting lasting) {
        return await(() -> context.start(new Acquisition(this, wait, nestingHere(), lasting)::run, Claim::release));
    }

    private Nesting nestingHere() {
        return this instanceof Lock || this instanceof Locks
                ? settings.nesting().onThisThread(context)
                : Nesting.NONE;
    }

    /**
     * Acquires, runs the block on this thread, and releases. If the claim is lost, the thread is interrupted, and that
     * interrupt is cleared when the block ends.
     *
     * @throws NotAcquiredException if it was not granted within {@code wait}
     * @throws ClaimLostException if it was lost, unless the block failed for a reason other than an interrupt
     * @throws InterruptedCallException if the block ended with an {@link InterruptedException} from another source
     */
    public <E extends Exception> void run(Duration wait, Block<E> block) throws E {
        Arguments.required("the block", block);
        this.<@Nullable Object, E>call(wait, held -> {
            block.run(held);
            return null;
        });
    }

    /** Like {@link #run}, and returns the block's result. */
    public <T extends @Nullable Object, E extends Exception> T call(Duration wait, Computation<T, E> block) throws E {
        Arguments.required("the block", block);
        try (Claim held = acquire(wait, nestingHere())) {
            var interruption = new Interruption();
            Runnable detach = PlatformThreads.call(() -> held.onLoss(() -> interruption.start(context.scheduler())));
            Runnable leaveNesting = held.isLock() ? Nesting.enterBlock(held) : () -> {};

            try {
                // Closing the client may have released the claim before it could see this block.
                held.check();
                return block.call(held);
            } catch (InterruptedException | InterruptedCallException interrupt) {
                held.check();
                Thread.currentThread().interrupt();
                throw interrupt instanceof InterruptedCallException own
                        ? own
                        : new InterruptedCallException(Effect.UNKNOWN);
            } finally {
                leaveNesting.run();
                interruption.leave();
                PlatformThreads.run(detach);
            }
        }
    }

    public Async async() {
        return new Async(this);
    }

    /** The same calls, returning futures. */
    public static sealed class Async permits Lock.Async, Semaphore.Async, Election.Async {
        private final Claimable<?> handle;

        Async(Claimable<?> handle) {
            this.handle = handle;
        }

        /** Waits for the grant. Cancelling the future leaves the wait queue, or releases a grant that it just missed. */
        public CompletableFuture<Claim> acquire(Duration wait) {
            var acquisition = new Acquisition(handle, wait);
            return handle.context.start(acquisition::run, Claim::release);
        }

        /**
         * Acquires, starts the block, and releases when the block's stage completes.
         *
         * <p>Closing the client or the session notifies the block through {@link Claim#check} and {@link Claim#lost}, and
         * waits for its stage as for a blocking block. A stage that is still incomplete when the client has closed, or
         * when the claim is about to expire, is cancelled without a release.
         *
         * <p>If the claim is lost or you cancel the returned future, the stage is cancelled and the claim is released at
         * once. <b>That does not stop the work behind the stage</b>, so fence your writes.
         */
        public <T extends @Nullable Object> CompletableFuture<T> run(
                Duration wait, Function<Claim, ? extends CompletionStage<T>> block) {
            Arguments.required("the block", block);
            var acquisition = new Acquisition(handle, wait);
            return handle.context.start(cancellation -> acquisition
                    .run(cancellation)
                    .thenCompose(held -> new AsyncBlock(handle.context, held).run(block, cancellation)));
        }
    }
}
