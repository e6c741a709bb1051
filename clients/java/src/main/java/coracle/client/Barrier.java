package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;
import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.errors.NotAcquiredException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.Context;
import coracle.client.internal.Names;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import coracle.client.internal.transport.Response;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/** A barrier at which parties wait for each other, or a gate that blocks clients until it is opened. */
public final class Barrier {
    /**
     * A party's passage through a barrier.
     *
     * @param generation identifies the round, and is never reused
     * @param index the party's place in the order of arrival, from 0, if the server still knows it
     */
    public record Arrival(long generation, @Nullable Long index) {}

    private final Context context;
    private final ClaimSettings settings;
    private final String name;
    private final String path;

    Barrier(Context context, String name) {
        this(context, ClaimSettings.DEFAULT, name);
    }

    private Barrier(Context context, ClaimSettings settings, String name) {
        this.context = context;
        this.settings = settings;
        this.name = name;
        path = "/v1/barriers/" + Text.segment(name);
    }

    /** Sets the TTL of a party's own session, 15 s by default. The others notice a crash after about this long. */
    public Barrier ttl(Duration ttl) {
        return new Barrier(context, settings.withTtl(ttl), name);
    }

    /** Enters with an existing session. */
    public Barrier session(Session session) {
        return new Barrier(context, settings.withSession(session), name);
    }

    /** Creates the barrier. Nothing happens if it exists with the same settings. */
    public Model.Barrier create(Requests.NewBarrier config) {
        return await(() -> async().create(config));
    }

    /**
     * Waits at a cyclic barrier until all parties have arrived. It fails with {@code barrier_broken} if another party
     * crashes or gives up.
     *
     * @throws NotAcquiredException if {@code wait} ends first, which breaks the generation for the others
     */
    public Arrival arrive(String id, Duration wait) {
        return await(() -> async().arrive(id, wait));
    }

    /**
     * Enters a double barrier, and waits until all parties have arrived.
     *
     * @throws NotAcquiredException if {@code wait} ends first
     */
    public Party enter(String id, Duration wait) {
        return await(() -> async().enter(id, wait));
    }

    /** Opens a gate, creating it if necessary. */
    public void open() {
        await(() -> async().open());
    }

    /** Closes a gate, creating it if necessary. */
    public void close() {
        await(() -> async().close());
    }

    /** Waits until a gate is open, however briefly. Returns false if {@code wait} ends first. */
    public boolean awaitOpen(Duration wait) {
        return await(() -> async().awaitOpen(wait));
    }

    public Optional<Model.Barrier> show() {
        return await(() -> async().show());
    }

    public void delete() {
        await(() -> async().delete());
    }

    public Watch<Update<Model.Barrier>> watch(WatchOption... options) {
        return ChangeFrames.watch(context, () -> Call.get(path), Model.Barrier::fromJson, options);
    }

    public Async async() {
        return new Async();
    }

    private CompletableFuture<Party> admit(String id, Duration wait, Cancellation cancellation) {
        return settings.prepare(context, List.of("barriers/" + Names.fold(name) + "/" + Names.fold(id)), cancellation)
                .thenCompose(release -> new Party(context, path, id, release).enter(wait, cancellation));
    }

    /** The same calls, returning futures. */
    public final class Async {
        private Async() {}

        public CompletableFuture<Model.Barrier> create(Requests.NewBarrier config) {
            return context.call(Call.put(path).json(config), Model.Barrier::fromJson);
        }

        public CompletableFuture<Arrival> arrive(String id, Duration wait) {
            Text.checked("the party's ID", id);
            Durations.checked("the wait", wait);
            return context.start(cancellation -> admit(id, wait, cancellation).thenApply(Party::pass));
        }

        public CompletableFuture<Party> enter(String id, Duration wait) {
            Text.checked("the party's ID", id);
            Durations.checked("the wait", wait);
            return context.start(cancellation -> admit(id, wait, cancellation), Party::withdraw);
        }

        public CompletableFuture<Void> open() {
            return context.run(Call.post(path + "/open"));
        }

        public CompletableFuture<Void> close() {
            return context.run(Call.post(path + "/close"));
        }

        public CompletableFuture<Boolean> awaitOpen(Duration wait) {
            Context.Deadline deadline = context.deadline(wait);
            // With the revision of the first response, an opening between two requests is not missed.
            var after = new AtomicReference<@Nullable Long>();

            return context.start(cancellation -> Futures.repeat(() -> {
                Duration step = deadline.step(Context.WAIT_STEP);
                Call call = Call.post(path + "/await")
                        .unkeyed()
                        .waiting(step)
                        .flag("keep", !step.isZero())
                        .query("after", after.get());

                return Futures.<Optional<Response>>recover(
                                context.send(call, cancellation).thenApply(Optional::of), error -> {
                                    if (Failures.member(error, "revision") instanceof Long revision) {
                                        after.compareAndSet(null, revision);
                                    }
                                    boolean isClosed = Failures.hasCode(
                                            error, ErrorCode.BARRIER_WAITING, ErrorCode.BARRIER_NOT_FOUND);
                                    return isClosed ? completedFuture(Optional.empty()) : failedFuture(error);
                                })
                        .thenApply(response -> {
                            response.ifPresent(it -> after.compareAndSet(
                                    null, it.decode(Model.Gate::fromJson).revision()));
                            boolean isOpen =
                                    response.isPresent() && !response.get().isPending();
                            return isOpen || deadline.hasPassed() ? Optional.of(isOpen) : Optional.empty();
                        });
            }));
        }

        public CompletableFuture<Optional<Model.Barrier>> show() {
            return context.find(Call.get(path), Model.Barrier::fromJson, ErrorCode.BARRIER_NOT_FOUND);
        }

        public CompletableFuture<Void> delete() {
            return context.run(Call.delete(path));
        }
    }
}
