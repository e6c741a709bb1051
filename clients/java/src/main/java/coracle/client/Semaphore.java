package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/** A limited number of permits, which are granted in order of arrival. */
public final class Semaphore extends Claimable<Semaphore> {
    private final String name;
    private final String path;
    private final long permits;
    private final @Nullable Long limit;

    Semaphore(Context context, String name) {
        this(context, ClaimSettings.DEFAULT, name, 1, null);
    }

    private Semaphore(Context context, ClaimSettings settings, String name, long permits, @Nullable Long limit) {
        super(context, settings);
        this.name = name;
        this.path = "/v1/semaphores/" + Text.segment(name);
        this.permits = permits;
        this.limit = limit;
    }

    /** Sets how many permits one claim takes, 1 by default. */
    public Semaphore permits(long count) {
        return new Semaphore(context, settings, name, Arguments.positive("the number of permits", count), limit);
    }

    /** Creates the semaphore with this limit on first use. All clients must pass the same limit. */
    public Semaphore limit(long total) {
        return new Semaphore(context, settings, name, permits, Arguments.positive("the limit", total));
    }

    /** Sets the limit permanently, so that claims need none. */
    public Model.Semaphore configure(long total) {
        return await(() -> async().configure(total));
    }

    /** Returns the limit, holders and waiters, or nothing if the semaphore does not exist. */
    public Optional<Model.Semaphore> show() {
        return await(() -> async().show());
    }

    /** Ends every hold, including those of other clients. */
    public Model.PermitsBroken breakHolds(String reason) {
        return await(() -> async().breakHolds(reason));
    }

    public Watch<Update<Model.Semaphore>> watch(WatchOption... options) {
        return ChangeFrames.watch(context, () -> Call.get(path), Model.Semaphore::fromJson, options);
    }

    @Override
    public Async async() {
        return new Async();
    }

    @Override
    Semaphore with(ClaimSettings changed) {
        return new Semaphore(context, changed, name, permits, limit);
    }

    @Override
    Acquisition.Target target() {
        return Acquisition.Target.of(
                "semaphores",
                name,
                "release",
                () -> Call.post(path + "/acquire").query("permits", permits).query("limit", limit));
    }

    /** The same calls, returning futures. */
    public final class Async extends Claimable.Async {
        private Async() {
            super(Semaphore.this);
        }

        public CompletableFuture<Model.Semaphore> configure(long total) {
            return context.call(
                    Call.put(path).json(new Requests.SemaphoreConfig().limit(total)), Model.Semaphore::fromJson);
        }

        public CompletableFuture<Optional<Model.Semaphore>> show() {
            return context.find(Call.get(path), Model.Semaphore::fromJson, ErrorCode.SEMAPHORE_NOT_FOUND);
        }

        public CompletableFuture<Model.PermitsBroken> breakHolds(String reason) {
            return context.call(Call.delete(path).query("reason", reason), Model.PermitsBroken::fromJson);
        }
    }
}
