package coracle.client.internal;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.internal.concurrent.Blocking;
import coracle.client.internal.concurrent.CallFuture;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.concurrent.PlatformThreads;
import coracle.client.internal.concurrent.Scheduler;
import coracle.client.internal.json.Fields;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import coracle.client.internal.transport.Response;
import coracle.client.internal.transport.Rotation;
import coracle.client.internal.transport.Transport;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * One view of a client: the shared engine, and the settings that apply to its calls.
 *
 * @param stopping is cancelled when the client starts to close or the view's worker to stop, which shortens attempts
 */
public record Context(Engine engine, Duration timeout, Supplier<@Nullable String> traceparent, Cancellation stopping) {
    /** The longest wait of one request. Longer waits take several. */
    public static final Duration WAIT_STEP = Duration.ofSeconds(10);

    private static final int PAGE_SIZE = 1000;

    /** The trace context of the virtual thread for which the current thread acts. */
    private static final ScopedValue<Optional<String>> CALLER_TRACE = ScopedValue.newInstance();

    public Context(Engine engine, Duration timeout, Supplier<@Nullable String> traceparent) {
        this(engine, timeout, traceparent, engine.calls());
    }

    public Context withTimeout(Duration limit) {
        return new Context(engine, limit, traceparent, stopping);
    }

    public Scheduler scheduler() {
        return engine.scheduler();
    }

    public Transport transport() {
        return engine.transport();
    }

    /** Returns the moment at which a wait that the application asked for ends. */
    public Deadline deadline(Duration wait) {
        return new Deadline(System.nanoTime()
                + Durations.min(Durations.checked("the wait", wait), Moment.FOREVER)
                        .toNanos());
    }

    /** The end of a wait. It is on the monotonic clock, so that setting the wall clock does not end it. */
    public record Deadline(long nanos) {
        public boolean hasPassed() {
            return nanos - System.nanoTime() <= 0;
        }

        /** Returns the wait for the next request. */
        public Duration step(Duration longest) {
            return Durations.min(Duration.ofNanos(Math.max(0, nanos - System.nanoTime())), longest);
        }
    }

    /** Runs the part of a public method that takes locks, on {@link PlatformThreads} and in the caller's trace. */
    public <T> T enter(Supplier<T> action) {
        if (!Thread.currentThread().isVirtual()) {
            return action.get();
        }
        var caller = ScopedValue.where(CALLER_TRACE, currentTrace());
        return PlatformThreads.call(() -> caller.call(action::get));
    }

    /** Adds the trace context to a call. */
    public Call traced(Call call) {
        (CALLER_TRACE.isBound() ? CALLER_TRACE.get() : currentTrace())
                .ifPresent(trace -> call.header("traceparent", trace));
        return call;
    }

    /** A failure of the application's tracing does not fail the call. */
    private Optional<String> currentTrace() {
        try {
            return Optional.ofNullable(traceparent.get()).map(trace -> Text.header("traceparent", trace));
        } catch (RuntimeException error) {
            Engine.LOG.log(Level.DEBUG, "the traceparent function failed", error);
            return Optional.empty();
        }
    }

    /** Sends a call as one step of an operation. */
    public CompletableFuture<Response> send(Call call, Cancellation cancellation) {
        return transport().send(traced(call).hurriedBy(stopping), timeout, cancellation);
    }

    /** Sends a call that gives something back. The application cannot cancel it, and closing waits for it. */
    public CompletableFuture<Response> cleanUp(Call call) {
        Cancellation stop = engine.background();
        return engine.track(Futures.repeat(() ->
                Futures.recover(send(call, stop).thenApply(Optional::of), error -> {
                    if (transport().rotation().mayFixSoon(error)) {
                        return Futures.again(scheduler().sleep(Rotation.POLL, stop));
                    }
                    if (Failures.isOutage(error) || Failures.isDenied(error)) {
                        Engine.LOG.log(
                                Level.WARNING,
                                call + " has failed, so its object is left to expire: " + error.getMessage());
                    }
                    return failedFuture(error);
                })));
    }

    /** Starts an operation for the application, which can cancel it. */
    public <T> CompletableFuture<T> start(Function<Cancellation, CompletableFuture<T>> operation) {
        return start(operation, _ -> {});
    }

    /** Like {@link #start(Function)}, where {@code undo} receives a result that the application no longer awaits. */
    public <T> CompletableFuture<T> start(Function<Cancellation, CompletableFuture<T>> operation, Consumer<T> undo) {
        return enter(() -> CallFuture.start(scheduler(), engine.calls(), operation, undo));
    }

    /** Gives the application a view of an internal future, which it cannot complete or cancel. */
    public <T> CompletableFuture<T> observe(Supplier<CompletableFuture<T>> source) {
        return enter(() -> {
            CompletableFuture<T> future = source.get();
            return CallFuture.start(scheduler(), new Cancellation(), stop -> stop.waitFor(future), _ -> {});
        });
    }

    /** Starts a cleanup for the application, and waits for it despite any interrupt. */
    public void join(Supplier<CompletableFuture<Void>> cleanup) {
        // A thread that waits for a future may run its callbacks, and a copy has none.
        Blocking.join(enter(() -> cleanup.get().copy()));
    }

    /** Starts an operation that consists of one call. */
    public <T> CompletableFuture<T> call(Call call, Function<Map<?, ?>, T> decoder) {
        return start(cancellation -> send(call, cancellation).thenApply(response -> response.decode(decoder)));
    }

    /** Like {@link #call}, for one message to the queue or topic at {@code path}. It may share a request. */
    public <T> CompletableFuture<T> sendMessage(String path, Call call, Function<Map<?, ?>, T> decoder) {
        return enter(() -> CallFuture.start(
                scheduler().bursts(),
                engine.calls(),
                cancellation -> engine.combiner()
                        .send(path, traced(call), timeout, cancellation)
                        .thenApply(response -> response.decode(decoder)),
                _ -> {}));
    }

    /** Like {@link #call}, for a response that may have no body. */
    public <T> CompletableFuture<Optional<T>> callOptional(Call call, Function<Map<?, ?>, T> decoder) {
        return start(cancellation -> send(call, cancellation).thenApply(response -> response.decodeIfPresent(decoder)));
    }

    /** Like {@link #call}, but discards the result. */
    public CompletableFuture<Void> run(Call call) {
        return call(call, fields -> null);
    }

    /** Sends a call, and returns nothing if it fails with one of the given error codes. */
    public CompletableFuture<Optional<Response>> sendUnless(Call call, Cancellation cancellation, String... codes) {
        return Futures.recover(
                send(call, cancellation).thenApply(Optional::of),
                error -> Failures.hasCode(error, codes) ? completedFuture(Optional.empty()) : failedFuture(error));
    }

    /** Reads an object that may not exist. */
    public <T> CompletableFuture<Optional<T>> find(
            Call call, Function<Map<?, ?>, @Nullable T> decoder, String notFound) {
        return start(cancellation -> sendUnless(call, cancellation, notFound)
                .thenApply(response -> response.map(found -> found.decode(decoder))));
    }

    /** Reads all pages of a list. */
    public <T> CompletableFuture<List<T>> list(Call call, Function<Map<?, ?>, T> decoder) {
        return start(cancellation -> list(call, decoder, cancellation));
    }

    private <T> CompletableFuture<List<T>> list(Call call, Function<Map<?, ?>, T> decoder, Cancellation cancellation) {
        call.query("limit", PAGE_SIZE);
        var items = new ArrayList<T>();
        return Futures.repeat(() -> send(call, cancellation)
                .thenApply(response -> response.decode(json -> {
                    var page = new Fields(json);
                    page.required("items", Fields.ANY);
                    items.addAll(page.list("items", Fields.struct(decoder)));
                    String cursor = page.optional("next_cursor", Fields.STRING);
                    call.query("cursor", cursor);
                    return cursor == null ? Optional.of(Collections.unmodifiableList(items)) : Optional.empty();
                })));
    }
}
