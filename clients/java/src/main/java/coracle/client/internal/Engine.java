package coracle.client.internal;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.errors.ClosedException;
import coracle.client.errors.Effect;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Scheduler;
import coracle.client.internal.stream.LossChannels;
import coracle.client.internal.transport.Credentials;
import coracle.client.internal.transport.Renewer;
import coracle.client.internal.transport.SendCombiner;
import coracle.client.internal.transport.SharedRequests;
import coracle.client.internal.transport.Tls;
import coracle.client.internal.transport.Transport;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.InstantSource;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;

/** The state that all views of a client share, and the order in which it is closed. */
public final class Engine {
    public static final BackgroundLog LOG = new BackgroundLog();
    private static final Duration CLOSE_TIMEOUT = Duration.ofSeconds(5);
    private static final Duration LOG_TIMEOUT = Duration.ofMillis(500);

    private final Scheduler scheduler;
    private final Transport transport;
    private final Renewer renewer;
    private final LossChannels losses;
    private final SendCombiner combiner;
    private final Cancellation calls = new Cancellation();
    private final Cancellation background = new Cancellation();
    private final Map<CompletableFuture<?>, List<String>> cleanups = new ConcurrentHashMap<>();
    private final Set<String> expiringSessions = ConcurrentHashMap.newKeySet();
    private final AtomicBoolean isClosing = new AtomicBoolean();
    private final CompletableFuture<Void> closed = new CompletableFuture<>();

    public Engine(
            List<String> endpoints,
            Credentials credentials,
            Tls tls,
            Duration timeout,
            InstantSource wallClock,
            boolean combinesSends) {
        scheduler = new Scheduler(wallClock);
        transport = new Transport(endpoints, credentials, tls, timeout, scheduler, background);
        renewer = new Renewer(transport, scheduler, background);
        var shared = new SharedRequests(transport, timeout, background);
        combiner = new SendCombiner(transport, scheduler, shared, calls, combinesSends);
        losses = new LossChannels(new Context(this, timeout, () -> null));
    }

    public Renewer renewer() {
        return renewer;
    }

    public LossChannels losses() {
        return losses;
    }

    SendCombiner combiner() {
        return combiner;
    }

    public Scheduler scheduler() {
        return scheduler;
    }

    public Transport transport() {
        return transport;
    }

    /** Is cancelled when closing begins. It ends the application's calls, and tells open objects to close. */
    public Cancellation calls() {
        return calls;
    }

    /** Is cancelled when closing ends. Until then, renewals and cleanups continue. */
    public Cancellation background() {
        return background;
    }

    /** Registers a cleanup that closing waits for, as do new claims on the given objects. */
    public <T> CompletableFuture<T> track(CompletableFuture<T> cleanup, List<String> objects) {
        cleanups.put(cleanup, objects);
        cleanup.whenComplete((value, error) -> cleanups.remove(cleanup));
        return cleanup;
    }

    public <T> CompletableFuture<T> track(CompletableFuture<T> cleanup) {
        return track(cleanup, List.of());
    }

    /** Returns a future that succeeds when the current cleanups of these objects have ended. */
    public CompletableFuture<Void> cleanupsOf(List<String> objects) {
        return Futures.ended(Futures.all(cleanups.entrySet().stream()
                .filter(cleanup -> !Collections.disjoint(cleanup.getValue(), objects))
                .map(Map.Entry::getKey)
                .toList()));
    }

    /** Records that closing left a session open, because a block is still running under one of its claims. */
    public void leaveToExpire(String session) {
        expiringSessions.add(session);
    }

    /**
     * Releases everything within five seconds, and then stops all threads and connections. The first call fails if a
     * session was left to expire.
     */
    public CompletableFuture<Void> close() {
        if (isClosing.compareAndSet(false, true)) {
            var reason = new ClosedException("the client is closed", Effect.NONE);
            calls.cancel(reason);

            // A cleanup can start another, so check until none is left.
            var drained = Futures.<Boolean>repeat(() -> {
                var pending = cleanups.keySet().stream()
                        .filter(cleanup -> !cleanup.isDone())
                        .toList();
                return pending.isEmpty()
                        ? completedFuture(Optional.of(true))
                        : Futures.again(Futures.ended(Futures.all(pending)));
            });

            scheduler
                    .endedWithin(CLOSE_TIMEOUT, drained)
                    .thenCompose(_ -> {
                        if (!drained.isDone()) {
                            LOG.log(Level.WARNING, "closing timed out; what was not released expires with its TTL");
                        }
                        background.cancel(reason);
                        return scheduler.endedWithin(LOG_TIMEOUT, LOG.flushed());
                    })
                    .thenRunAsync(
                            () -> {
                                transport.close();
                                scheduler.shutdown();
                                closed.complete(null);
                            },
                            scheduler);
            return closed.thenRun(this::reportExpiringSessions);
        }
        return closed.copy();
    }

    private void reportExpiringSessions() {
        if (!expiringSessions.isEmpty()) {
            throw new ClosedException(
                    "the client is closed, but a block that holds a claim is still running; these sessions and their"
                            + " claims expire with their TTL: " + String.join(", ", expiringSessions),
                    Effect.NONE);
        }
    }
}
