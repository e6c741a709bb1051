package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.generated.Model;
import coracle.client.internal.Context;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.util.concurrent.CompletableFuture;

/** The highest fencing token that an external store has seen, for a store that cannot record it itself. */
public final class Fence {
    private final Context context;
    private final String path;

    Fence(Context context, String name) {
        this.context = context;
        path = "/v1/fences/" + Text.segment(name);
    }

    /** Records the token. Fails with {@code fence_stale} if the fence has seen a higher one. */
    public Model.FencePassed check(long token) {
        return await(() -> async().check(token));
    }

    /** Returns the highest token, or 0. */
    public long get() {
        return await(() -> async().get());
    }

    public void delete() {
        await(() -> async().delete());
    }

    public Async async() {
        return new Async();
    }

    /** The same calls, returning futures. */
    public final class Async {
        private Async() {}

        public CompletableFuture<Model.FencePassed> check(long token) {
            return context.call(Call.post(path + "/check").query("token", token), Model.FencePassed::fromJson);
        }

        public CompletableFuture<Long> get() {
            return context.call(
                    Call.get(path), json -> Model.Fence.fromJson(json).token());
        }

        public CompletableFuture<Void> delete() {
            return context.run(Call.delete(path));
        }
    }
}
