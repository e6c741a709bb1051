package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.generated.Model;
import coracle.client.internal.Context;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.util.concurrent.CompletableFuture;

/** An integer that clients add to atomically. A counter that was never written is 0. */
public final class Counter {
    private final Context context;
    private final String path;

    Counter(Context context, String name) {
        this.context = context;
        path = "/v1/counters/" + Text.segment(name);
    }

    public long get() {
        return await(() -> async().get());
    }

    /** Adds exactly once, however often the call is retried. The numbers after {@code previous} up to {@code value} are yours. */
    public Model.Counted add(long delta, WriteOption... options) {
        return await(() -> async().add(delta, options));
    }

    /** Adds unless the result would be outside {@code min} to {@code max}, which fails with {@code out_of_range}. */
    public Model.Counted addWithin(long delta, long min, long max, WriteOption... options) {
        return await(() -> async().addWithin(delta, min, max, options));
    }

    public Model.Counted set(long value, WriteOption... options) {
        return await(() -> async().set(value, options));
    }

    public Model.Counted delete(WriteOption... options) {
        return await(() -> async().delete(options));
    }

    public Watch<Update<Model.Counter>> watch(WatchOption... options) {
        return ChangeFrames.watch(context, () -> Call.get(path), Model.Counter::fromJson, options);
    }

    public Async async() {
        return new Async();
    }

    /** The same calls, returning futures. */
    public final class Async {
        private Async() {}

        public CompletableFuture<Long> get() {
            return context.call(
                    Call.get(path).query("format", "json"),
                    json -> Model.Counter.fromJson(json).value());
        }

        public CompletableFuture<Model.Counted> add(long delta, WriteOption... options) {
            return write(Call.post(path + "/add").query("delta", delta), options);
        }

        public CompletableFuture<Model.Counted> addWithin(long delta, long min, long max, WriteOption... options) {
            return write(
                    Call.post(path + "/add")
                            .query("delta", delta)
                            .query("min", min)
                            .query("max", max),
                    options);
        }

        public CompletableFuture<Model.Counted> set(long value, WriteOption... options) {
            return write(Call.put(path).json(value), options);
        }

        public CompletableFuture<Model.Counted> delete(WriteOption... options) {
            return write(Call.delete(path), options);
        }

        private CompletableFuture<Model.Counted> write(Call call, WriteOption... options) {
            return context.call(WriteOption.apply(call, options), Model.Counted::fromJson);
        }
    }
}
