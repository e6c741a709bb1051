package coracle.client;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.errors.ClosedException;
import coracle.client.errors.Effect;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.internal.Context;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Backoff;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Predicate;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** A local copy of a service's healthy instances. Picking sends no request, and works while the cluster is unreachable. */
public final class Resolver implements AutoCloseable {
    private static final Duration WAIT = Duration.ofSeconds(20);
    /** The least time between polls, so that a service that changes constantly does not keep the client busy. */
    private static final Duration PAUSE = Duration.ofMillis(50);

    private final Context context;
    private final Supplier<Call> request;
    private final Cancellation stop = new Cancellation();
    private final Backoff backoff = new Backoff();
    private volatile @Nullable Long after;
    private List<Model.Instance> instances = List.of();
    private Map<String, Long> credits = new HashMap<>();
    private boolean isDegraded;
    private volatile boolean isConnected;

    Resolver(Context context, Supplier<Call> request) {
        this.context = context;
        this.request = request;
    }

    CompletableFuture<Resolver> start(Cancellation cancellation) {
        return poll(cancellation).thenApply(ignored -> {
            Runnable detach = context.engine().calls().onCancel(stop::cancel);
            stop.onCancel(reason -> detach.run());
            Futures.repeat(() -> Futures.again(context.scheduler()
                    .sleep(PAUSE, stop)
                    .thenCompose(rested -> Futures.recover(poll(stop), this::afterFailure))));
            return this;
        });
    }

    /**
     * Picks the instances in turn, in proportion to their weights. Returns nothing if none is healthy. Like {@link
     * #instances}, it throws once the resolver is closed or its permission is revoked.
     */
    public Optional<Model.Instance> pick() {
        return pick(instance -> true);
    }

    /** Picks among the instances that match, for example to prefer a zone or to avoid one that just failed. */
    public Optional<Model.Instance> pick(Predicate<Model.Instance> filter) {
        var candidates = instances().stream()
                .filter(instance -> instance.weight() > 0)
                .filter(filter)
                .toList();
        synchronized (this) {
            // Each candidate earns its weight, and the richest pays the total. That interleaves the picks evenly.
            candidates.forEach(instance -> credits.merge(instance.id(), instance.weight(), Long::sum));
            long total = candidates.stream().mapToLong(Model.Instance::weight).sum();
            var richest = candidates.stream().max(Comparator.comparing(instance -> credits.get(instance.id())));
            richest.ifPresent(instance -> credits.merge(instance.id(), -total, Long::sum));
            return richest;
        }
    }

    public synchronized List<Model.Instance> instances() {
        stop.check();
        return instances;
    }

    /** Whether too few instances are healthy for the service's {@code protect} setting, so that all are included. */
    public synchronized boolean isDegraded() {
        return isDegraded;
    }

    /** Returns false after a poll has failed, when the copy may be out of date. */
    public boolean isConnected() {
        return isConnected && !stop.isCancelled();
    }

    @Override
    public void close() {
        stop.cancel(new ClosedException("the resolver is closed", Effect.NONE));
    }

    private CompletableFuture<Void> poll(Cancellation cancellation) {
        Long position = after;
        Call call = request.get()
                .flag("healthy", true)
                .query("after", position)
                .waiting(position == null ? Duration.ZERO : WAIT);
        return Futures.then(
                context.send(call, cancellation),
                response -> {
                    var service = response.decodeIfPresent(Model.ServiceInstances::fromJson);
                    service.ifPresent(found -> replace(found.items(), found.degraded()));
                    after = service.map(Model.ServiceInstances::revision)
                            .or(response::revision)
                            .orElse(position);
                    backoff.reset();
                    isConnected = true;
                    return completedFuture(null);
                },
                error -> {
                    if (!Failures.hasCode(error, ErrorCode.SERVICE_NOT_FOUND)) {
                        return failedFuture(error);
                    }
                    replace(List.of(), false);
                    after = Failures.member(error, "revision") instanceof Long revision ? revision : 0L;
                    isConnected = true;
                    return position == null
                            ? completedFuture(null)
                            : context.scheduler().sleep(PAUSE.multipliedBy(4), cancellation);
                });
    }

    private CompletableFuture<Void> afterFailure(RuntimeException error) {
        stop.check();
        isConnected = false;
        // The position may be from before a restore.
        after = null;
        Engine.LOG.log(Level.WARNING, "a resolver cannot update its instances: " + error.getMessage());
        if (context.transport().isDeniedForGood(error)) {
            stop.cancel(error);
        }
        return context.scheduler().sleep(backoff.next(), stop);
    }

    private synchronized void replace(List<Model.Instance> current, boolean degraded) {
        var kept = new HashMap<String, Long>();
        current.forEach(instance -> kept.put(instance.id(), credits.getOrDefault(instance.id(), 0L)));
        credits = kept;
        instances = current;
        isDegraded = degraded;
    }
}
