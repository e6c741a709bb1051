package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** A one-time countdown that releases all waiters when it reaches zero. */
public final class Latch {
    private final Context context;
    private final String path;

    Latch(Context context, String name) {
        this.context = context;
        path = "/v1/latches/" + Text.segment(name);
    }

    /** Creates the latch. Nothing happens if it exists with the same settings. */
    public Model.Latch create(Requests.LatchConfig config) {
        return await(() -> async().create(config));
    }

    /** Counts down. Each {@code id} counts only once. */
    public Model.CountedDown countDown(String id) {
        return await(() -> async().countDown(id));
    }

    /** Waits until the latch is open, even if it does not exist yet. Returns false if {@code wait} ends first. */
    public boolean awaitOpen(Duration wait) {
        return await(() -> async().awaitOpen(wait));
    }

    public Optional<Model.Latch> show() {
        return await(() -> async().show());
    }

    public void delete() {
        await(() -> async().delete());
    }

    public Watch<Update<Model.Latch>> watch(WatchOption... options) {
        return ChangeFrames.watch(context, () -> Call.get(path), Model.Latch::fromJson, options);
    }

    public Async async() {
        return new Async();
    }

    /** The same calls, returning futures. */
    public final class Async {
        private Async() {}

        public CompletableFuture<Model.Latch> create(Requests.LatchConfig config) {
            return context.call(Call.put(path).json(config), Model.Latch::fromJson);
        }

        public CompletableFuture<Model.CountedDown> countDown(String id) {
            return context.call(Call.post(path + "/count_down").required("id", id), Model.CountedDown::fromJson);
        }

        public CompletableFuture<Boolean> awaitOpen(Duration wait) {
            Context.Deadline deadline = context.deadline(wait);
            return context.start(cancellation -> Futures.repeat(() -> {
                Duration step = deadline.step(Context.WAIT_STEP);
                Call call = Call.post(path + "/await").unkeyed().waiting(step).flag("keep", !step.isZero());
                return context.sendUnless(call, cancellation, ErrorCode.LATCH_CLOSED, ErrorCode.LATCH_NOT_FOUND)
                        .thenApply(response -> response.filter(it -> !it.isPending())
                                .map(it -> it.decode(Model.Latch::fromJson).open())
                                .or(() -> deadline.hasPassed() ? Optional.of(false) : Optional.empty()));
            }));
        }

        public CompletableFuture<Optional<Model.Latch>> show() {
            return context.find(Call.get(path), Model.Latch::fromJson, ErrorCode.LATCH_NOT_FOUND);
        }

        public CompletableFuture<Void> delete() {
            return context.run(Call.delete(path));
        }
    }
}
