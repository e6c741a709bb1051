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
import coracle.client.internal.transport.ClusterId;
import coracle.client.internal.transport.Failures;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Predicate;
import java.util.function.Supplier;
import java.util.function.ToLongFunction;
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
    /** The service's setting, which may be unknown to this client. */
    private @Nullable String strategy;
    /** The cluster to which {@link #after} refers. */
    private volatile ClusterId source = ClusterId.UNKNOWN;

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
                    .thenCompose(rested -> Futures.recover(pollUntilSwitch(), this::afterFailure))));
            return this;
        });
    }

    /**
     * Picks an instance by the service's strategy. Without one, it picks them in turn, in proportion to their weights.
     * Returns nothing if none is healthy. Like {@link #instances}, it throws once the resolver is closed, or once its
     * credentials are rejected for good.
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
            if ("random".equals(strategy) && !candidates.isEmpty()) {
                return Optional.of(candidates.get(ThreadLocalRandom.current().nextInt(candidates.size())));
            }
            ToLongFunction<Model.Instance> share =
                    "round_robin".equals(strategy) ? instance -> 1 : Model.Instance::weight;
            // Each candidate earns its share, and the richest pays the total. That interleaves the picks evenly.
            candidates.forEach(instance -> credits.merge(instance.id(), share.applyAsLong(instance), Long::sum));
            long total = candidates.stream().mapToLong(share).sum();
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

    /** The position means nothing to another cluster, so a retry must not carry it there. */
    private CompletableFuture<Void> pollUntilSwitch() {
        var switched = new Cancellation();
        Runnable detach = context.transport()
                .onSwitch(
                        () -> switched.cancel(new CancellationException("the client has switched to another cluster")));
        if (source.conflictsWith(context.transport().cluster())) {
            after = null;
        }
        return stop.orElse(switched, this::poll).whenComplete((value, error) -> {
            detach.run();
            if (switched.isCancelled()) {
                after = null;
            }
        });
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
                    source = context.transport().cluster();
                    service.ifPresent(found -> replace(found.items(), found.degraded(), found.strategy()));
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
                    source = context.transport().cluster();
                    replace(List.of(), false, null);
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
        if (context.transport().endsDiscovery(error)) {
            Engine.LOG.log(Level.WARNING, "a resolver has stopped, because its credentials were rejected");
            stop.cancel(error);
        }
        return context.scheduler().sleep(backoff.next(), stop);
    }

    private synchronized void replace(List<Model.Instance> current, boolean degraded, @Nullable String configured) {
        if (!Objects.equals(strategy, configured)) {
            strategy = configured;
            credits.clear();
        }
        var kept = new HashMap<String, Long>();
        current.forEach(instance -> kept.put(instance.id(), credits.getOrDefault(instance.id(), 0L)));
        credits = kept;
        instances = current;
        isDegraded = degraded;
    }
}
