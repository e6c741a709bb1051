package coracle.client;

import coracle.client.errors.ClosedException;
import coracle.client.errors.Effect;
import coracle.client.errors.ProtocolException;
import coracle.client.generated.Model;
import coracle.client.internal.Context;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Backoff;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.PlatformThreads;
import coracle.client.internal.json.Json;
import coracle.client.internal.stream.ResumableStream;
import coracle.client.internal.transport.Call;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.function.Predicate;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** A local copy of a service's healthy instances. Picking sends no request, and works while the cluster is unreachable. */
public final class Resolver implements AutoCloseable {
    /** The least time between requests, so that a service that changes constantly does not keep the client busy. */
    private static final Duration PAUSE = Duration.ofMillis(50);

    private static final int SMALL_SERVICE = 64;

    private final Context context;
    private final Supplier<Call> request;
    private final Cancellation stop = new Cancellation();
    private final Backoff backoff = new Backoff();
    private final CompletableFuture<Resolver> loaded = new CompletableFuture<>();
    private final Map<String, Model.Instance> byId = new TreeMap<>();
    private @Nullable List<Model.Instance> copy;
    private Picker picker = new Picker(null);
    private Picker filterPicker = Picker.shuffling(null);
    private boolean isDegraded;
    private volatile boolean isConnected;

    Resolver(Context context, Supplier<Call> request) {
        this.context = context;
        this.request = () -> request.get().flag("healthy", true);
    }

    CompletableFuture<Resolver> start(Cancellation cancellation) {
        Runnable detach = context.engine().calls().onCancel(stop::cancel);
        stop.onCancel(reason -> detach.run());
        Futures.repeat(() -> Futures.again(Futures.recover(Futures.attempt(this::update), this::afterFailure)));
        return cancellation.bind(stop.bind(loaded)).whenComplete((resolver, error) -> {
            if (error != null) {
                close();
            }
        });
    }

    /**
     * Picks an instance by the service's strategy. Without one, it picks them in turn, in proportion to their weights.
     * Returns nothing if none is healthy. Like {@link #instances}, it throws once the resolver is closed, or once its
     * credentials are rejected for good.
     */
    public Optional<Model.Instance> pick() {
        synchronized (this) {
            stop.check();
            return picker.pick();
        }
    }

    /**
     * Picks among the instances that match, for example to prefer a zone or to avoid one that just failed. In a large
     * service it tests one instance after another until one matches, so the cost depends on the share that matches.
     */
    public Optional<Model.Instance> pick(Predicate<Model.Instance> filter) {
        for (int left = triesBeforeScan(); left > 0; left--) {
            var match = nextForFilter().filter(filter);
            if (match.isPresent()) {
                return match;
            }
        }
        var matching = instances().stream()
                .filter(instance -> instance.weight() > 0)
                .filter(filter)
                .toList();
        synchronized (this) {
            return picker.pickAmong(matching);
        }
    }

    /** A scan keeps the picks of any mix of filters in exact proportion, and is the faster way to find a rare match. */
    private synchronized int triesBeforeScan() {
        return byId.size() <= SMALL_SERVICE ? 0 : byId.size() / 2;
    }

    private synchronized Optional<Model.Instance> nextForFilter() {
        stop.check();
        return filterPicker.pick();
    }

    /** Returns the current instances, ordered by ID. */
    public synchronized List<Model.Instance> instances() {
        stop.check();
        if (copy == null) {
            copy = List.copyOf(byId.values());
        }
        return copy;
    }

    /** Whether too few instances are healthy for the service's {@code protect} setting, so that all are included. */
    public synchronized boolean isDegraded() {
        return isDegraded;
    }

    /** Returns false while the resolver reconnects, when the copy may be out of date. */
    public boolean isConnected() {
        return isConnected && !stop.isCancelled();
    }

    @Override
    public void close() {
        PlatformThreads.run(() -> stop.cancel(new ClosedException("the resolver is closed", Effect.NONE)));
    }

    /** Follows one watch. */
    private CompletableFuture<Void> update() {
        var frames = new ServiceFrames(request);
        CompletableFuture<?> ended = ResumableStream.follow(
                context,
                frames,
                stop,
                // Readers share the copy's lock, so no timer or network thread may wait for it.
                update -> CompletableFuture.supplyAsync(
                        () -> apply(update, frames) ? Optional.empty() : Optional.of(true), context.scheduler()));
        return ended.thenCompose(_ -> context.scheduler().sleep(PAUSE, stop));
    }

    /** Returns whether the watch can continue. */
    private boolean apply(Update<Model.Instance> update, ServiceFrames frames) {
        if (update instanceof Update.Snapshot<Model.Instance> snapshot) {
            replace(snapshot.items(), frames.isDegraded(), frames.strategy());
        } else if (update instanceof Update.Change<Model.Instance> change) {
            // Only a snapshot has the strategy.
            if (change.events().stream().map(Model.Event::op).anyMatch(Set.of("configured", "reset")::contains)) {
                return false;
            }
            change(change.events(), frames.isDegraded());
        } else if (update instanceof Update.Reconnecting<Model.Instance> outage) {
            noteOutage(outage.detail());
        } else {
            isConnected = update instanceof Update.Synced;
        }
        return true;
    }

    private CompletableFuture<Void> afterFailure(RuntimeException error) {
        stop.check();
        if (!loaded.isDone()) {
            stop.cancel(error);
        } else if (context.transport().endsDiscovery(error)) {
            Engine.LOG.log(Level.WARNING, "a resolver has stopped, because its credentials were rejected");
            stop.cancel(error);
        } else {
            noteOutage(error.getMessage());
        }
        return context.scheduler().sleep(backoff.next(), stop);
    }

    private void noteOutage(String detail) {
        if (isConnected) {
            Engine.LOG.log(Level.WARNING, "a resolver cannot update its instances, and keeps trying: " + detail);
        }
        isConnected = false;
    }

    private void replace(List<Model.Instance> current, boolean degraded, @Nullable String strategy) {
        var changed = new HashMap<String, Optional<Model.Instance>>();
        synchronized (this) {
            if (!picker.follows(strategy)) {
                picker = new Picker(strategy);
                filterPicker = Picker.shuffling(strategy);
            }
            byId.keySet().forEach(id -> changed.put(id, Optional.empty()));
            current.forEach(instance -> changed.put(instance.id(), Optional.of(instance)));
            store(changed, degraded);
        }
        backoff.reset();
        loaded.complete(this);
    }

    private void change(List<Model.Event> events, boolean degraded) {
        // Decode everything first, so that a malformed event leaves the copy at one revision.
        var changed = new HashMap<String, Optional<Model.Instance>>();
        for (Model.Event event : events) {
            if (event.item() != null) {
                changed.put(event.item(), Optional.ofNullable(event.value()).map(Resolver::decode));
            }
        }
        store(changed, degraded);
    }

    private static Model.Instance decode(Value value) {
        return Model.Instance.fromJson(Json.parseObject(value.bytes())
                .orElseThrow(
                        () -> new ProtocolException("the value of a service's event is not an instance", Effect.NONE)));
    }

    /** Replaces instances, and removes those without a value. */
    private synchronized void store(Map<String, Optional<Model.Instance>> changed, boolean degraded) {
        changed.forEach((id, instance) -> {
            if (instance.isPresent()) {
                byId.put(id, instance.get());
                picker.put(instance.get());
                filterPicker.put(instance.get());
            } else {
                byId.remove(id);
                picker.remove(id);
                filterPicker.remove(id);
            }
        });
        copy = null;
        isDegraded = degraded;
        isConnected = true;
    }
}
