package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.generated.Model;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** The versions of one key or prefix, which must lie within one versioned prefix. */
public final class Versions {
    private static final int PAGE_SIZE = 1000;

    private final Context context;
    private final String parameter;
    private final String name;

    /** All keys that differ between two revisions, in key order. */
    public record Diff(long from, long to, List<Model.KeyDifference> items) {}

    /** The parameter is {@code key} or {@code prefix}. */
    Versions(Context context, String parameter, String name) {
        this.context = context;
        this.parameter = parameter;
        this.name = Text.checked("the " + parameter, name);
    }

    /** Reads all versions, newest first. A deletion has no entry. For single pages, use {@link Coracle#api}. */
    public List<Model.KeyVersion> list() {
        return await(() -> async().list());
    }

    /** Compares a revision with the current state. It fails with {@code compacted} if a needed version is gone. */
    public Diff diff(long from) {
        return await(() -> async().diff(from));
    }

    /** Compares two revisions. */
    public Diff diff(long from, long to) {
        return await(() -> async().diff(from, to));
    }

    /**
     * Restores the state at a revision atomically, which also deletes the keys that were created since. See {@link
     * WriteOption#ifUnchangedSince} and {@link WriteOption#comment}.
     */
    public Model.RolledBack rollback(long revision, WriteOption... options) {
        return await(() -> async().rollback(revision, options));
    }

    /** Removes all versions except the current ones. The result counts them. */
    public Model.Deleted purge() {
        return await(() -> async().purge());
    }

    public Async async() {
        return new Async();
    }

    private Call scoped(Call call) {
        return call.query(parameter, name);
    }

    /** The same calls, returning futures. */
    public final class Async {
        private Async() {}

        public CompletableFuture<List<Model.KeyVersion>> list() {
            return context.list(scoped(Call.get("/v1/versions")), Model.KeyVersion::fromJson);
        }

        public CompletableFuture<Diff> diff(long from) {
            return readDiff(Call.get("/v1/versions/diff").query("from", from));
        }

        public CompletableFuture<Diff> diff(long from, long to) {
            return readDiff(Call.get("/v1/versions/diff").query("from", from).query("to", to));
        }

        private CompletableFuture<Diff> readDiff(Call call) {
            scoped(call).query("limit", PAGE_SIZE);
            var items = new ArrayList<Model.KeyDifference>();
            return context.start(cancellation ->
                    Futures.repeat(() -> context.send(call, cancellation).thenApply(response -> {
                        var page = response.decode(Model.KeyDiff::fromJson);
                        items.addAll(page.items());
                        call.query("cursor", page.nextCursor());
                        return page.nextCursor() == null
                                ? Optional.of(new Diff(page.from(), page.to(), List.copyOf(items)))
                                : Optional.empty();
                    })));
        }

        public CompletableFuture<Model.RolledBack> rollback(long revision, WriteOption... options) {
            Call call = scoped(Call.post("/v1/versions/rollback")).query("revision", revision);
            return context.call(WriteOption.apply(call, options), Model.RolledBack::fromJson);
        }

        public CompletableFuture<Model.Deleted> purge() {
            return context.call(scoped(Call.delete("/v1/versions")), Model.Deleted::fromJson);
        }
    }
}
