package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/** A token bucket that all clients share. A denied take is not an error, so check the result's {@code allowed}. */
public final class RateLimit {
    private final Context context;
    private final String path;
    private final String rate;
    private final @Nullable Long burst;

    RateLimit(Context context, String name, String rate, @Nullable Long burst) {
        this.context = context;
        path = "/v1/rates/" + Text.segment(name);
        this.rate = Arguments.required("the rate", rate);
        this.burst = burst;
    }

    /** Takes one token without waiting. */
    public Model.RateTaken take() {
        return await(() -> async().take());
    }

    /**
     * Takes tokens, and waits for them for up to {@code wait}, at most 10 minutes. Callers are served in arrival order. If
     * the tokens would not arrive in that time, the take is denied at once. A cancelled wait spends its tokens.
     */
    public Model.RateTaken take(long tokens, Duration wait, WriteOption... options) {
        return await(() -> async().take(tokens, wait, options));
    }

    /** Returns the bucket without taking a token, or nothing once it has refilled. */
    public Optional<Model.RateLimit> show() {
        return await(() -> async().show());
    }

    /** Refills the bucket. */
    public void reset(WriteOption... options) {
        await(() -> async().reset(options));
    }

    public Watch<Update<Model.RateLimit>> watch(WatchOption... options) {
        return ChangeFrames.watch(context, () -> Call.get(path), Model.RateLimit::fromJson, options);
    }

    public Async async() {
        return new Async();
    }

    /** The same calls, returning futures. */
    public final class Async {
        private Async() {}

        public CompletableFuture<Model.RateTaken> take() {
            return take(1, Duration.ZERO);
        }

        public CompletableFuture<Model.RateTaken> take(long tokens, Duration wait, WriteOption... options) {
            // The wait is not split into steps, because the server decides by its whole length.
            Call call = Call.post(path + "/take")
                    .query("rate", rate)
                    .query("burst", burst)
                    .query("tokens", tokens)
                    .waiting(Durations.checked("the wait", wait));
            return context.call(WriteOption.apply(call, options), Model.RateTaken::fromJson);
        }

        public CompletableFuture<Optional<Model.RateLimit>> show() {
            return context.find(Call.get(path), Model.RateLimit::fromJson, ErrorCode.RATE_NOT_FOUND);
        }

        public CompletableFuture<Void> reset(WriteOption... options) {
            return context.run(WriteOption.apply(Call.delete(path), options));
        }
    }
}
