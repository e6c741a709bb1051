package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.Context;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/** A lock, which is granted in order of arrival and has a fencing token. */
public final class Lock extends Claimable<Lock> {
    private final String name;
    private final String path;
    private final boolean isShared;
    private final @Nullable String note;

    Lock(Context context, String name) {
        this(context, ClaimSettings.DEFAULT, name, false, null);
    }

    private Lock(Context context, ClaimSettings settings, String name, boolean isShared, @Nullable String note) {
        super(context, settings);
        this.name = name;
        this.path = "/v1/locks/" + Text.segment(name);
        this.isShared = isShared;
        this.note = note;
    }

    /** Claims the lock as one of many readers. */
    public Lock shared() {
        return new Lock(context, settings, name, true, note);
    }

    /** Describes the claim to clients that inspect the lock. */
    public Lock note(String text) {
        return new Lock(context, settings, name, isShared, Text.checked("the note", text));
    }

    /**
     * Declares that the holder of {@code enclosing} waits for this acquire, so that locking in opposite orders fails with
     * {@code would_deadlock}. The locks that enclose that one are included while they are held. A blocking call inside
     * the block of a blocking {@code run} or {@code call} needs no declaration, unless that lock's session is shared.
     */
    public Lock within(Claim enclosing) {
        return with(settings.within(enclosing));
    }

    /** Returns the holders and waiters, or nothing if the lock is free and has no settings. */
    public Optional<Model.Lock> show() {
        return await(() -> async().show());
    }

    /** Changes the settings that are set in {@code config}, and keeps all others. */
    public Model.Lock configure(Requests.LockConfig config) {
        return await(() -> async().configure(config));
    }

    /**
     * Like {@link #configure}, but first returns the named settings, such as {@code "min_hold"}, to their defaults.
     * {@code "all"} names every setting.
     */
    public Model.Lock resetConfig(List<String> names, Requests.LockConfig config) {
        return await(() -> async().resetConfig(names, config));
    }

    /** Ends every hold, including those of other clients. */
    public Model.Broken breakHolds(String reason) {
        return await(() -> async().breakHolds(reason));
    }

    /** Like {@link #breakHolds(String)}, but fails instead if any hold has a fencing token above {@code maxToken}. */
    public Model.Broken breakHolds(String reason, long maxToken) {
        return await(() -> async().breakHolds(reason, maxToken));
    }

    public Watch<Update<Model.Lock>> watch(WatchOption... options) {
        return ChangeFrames.watch(context, () -> Call.get(path), Model.Lock::fromJson, options);
    }

    @Override
    public Async async() {
        return new Async();
    }

    @Override
    Lock with(ClaimSettings changed) {
        return new Lock(context, changed, name, isShared, note);
    }

    @Override
    Acquisition.Target target() {
        return Acquisition.Target.of(
                "locks",
                name,
                "release",
                () -> Call.post(path + "/acquire")
                        .query("mode", isShared ? "shared" : null)
                        .query("note", note));
    }

    /** The same calls, returning futures. */
    public final class Async extends Claimable.Async {
        private Async() {
            super(Lock.this);
        }

        public CompletableFuture<Optional<Model.Lock>> show() {
            return context.find(Call.get(path), Model.Lock::fromJson, ErrorCode.LOCK_NOT_FOUND);
        }

        public CompletableFuture<Model.Lock> configure(Requests.LockConfig config) {
            return resetConfig(List.of(), config);
        }

        public CompletableFuture<Model.Lock> resetConfig(List<String> names, Requests.LockConfig config) {
            return context.call(Call.settings(path, names, config), Model.Lock::fromJson);
        }

        public CompletableFuture<Model.Broken> breakHolds(String reason) {
            return context.call(Call.delete(path).query("reason", reason), Model.Broken::fromJson);
        }

        public CompletableFuture<Model.Broken> breakHolds(String reason, long maxToken) {
            return context.call(
                    Call.delete(path).query("reason", reason).query("max_token", maxToken), Model.Broken::fromJson);
        }
    }
}
