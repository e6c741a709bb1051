package coracle.client;

import coracle.client.errors.InvalidException;
import coracle.client.errors.SessionLostException;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.Context;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.concurrent.PlatformThreads;
import coracle.client.internal.concurrent.Scheduler;
import coracle.client.internal.json.RequestBody;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import coracle.client.internal.transport.Renewer;
import coracle.client.internal.transport.Response;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/** Renews a session, ends it locally when its validity runs out, and reports what each renewal found. */
final class KeepAlive {
    private final Context context;
    private final Scheduler scheduler;
    private final String id;
    private final Duration ttl;
    private final Cancellation ended = new Cancellation();
    private final Set<Consumer<Model.SessionRenewed>> listeners = ConcurrentHashMap.newKeySet();
    private final AtomicReference<@Nullable Map<String, Object>> progress = new AtomicReference<>();
    private final AtomicBoolean isSendingProgress = new AtomicBoolean();
    /** The number of open requests that may end the session. Their responses decide what its end means. */
    private final AtomicInteger endings = new AtomicInteger();

    private volatile Moment validUntil;
    private Runnable cancelExpiry = () -> {};
    private volatile Runnable renewEarly = () -> {};
    private volatile long revision;
    private volatile @Nullable RuntimeException lastFailure;

    KeepAlive(Context context, String id, Duration ttl, long revision, Moment validUntil) {
        this.context = context;
        this.id = id;
        this.ttl = ttl;
        this.revision = revision;
        this.validUntil = validUntil;
        scheduler = context.scheduler();
    }

    /** Starts renewing. A session from a replayed response may already have used up part of its TTL. */
    void start() {
        synchronized (this) {
            cancelExpiry = scheduler.at(validUntil, this::expire);
        }
        Moment due = validUntil.plus(ttl.multipliedBy(2).dividedBy(3).negated());
        renewEarly = renewUntil(ended, due, this::afterSuccess, this::afterFailure);

        // Another cluster does not know the session, so a renewal there ends it.
        Runnable detach = context.transport().onSwitch(this::renewNow);
        ended.onCancel(reason -> {
            detach.run();
            if (reason instanceof SessionLostException) {
                Engine.LOG.log(Level.WARNING, reason.getMessage());
            }
            synchronized (this) {
                cancelExpiry.run();
            }
        });
    }

    private Runnable renewUntil(
            Cancellation stop, Moment due, Consumer<Response> onSuccess, Consumer<RuntimeException> onFailure) {
        var item = new Renewer.Item("sessions", ttl, () -> Map.of("id", id, "after", revision), onSuccess, onFailure);
        return context.engine().renewer().keepAlive(item, due, stop);
    }

    /** Is cancelled when the session is lost or closed. */
    Cancellation ended() {
        return ended;
    }

    Duration validFor() {
        if (ended.isCancelled()) {
            return Duration.ZERO;
        }
        // Zero is final, so it has to wait for a renewal that is being applied.
        Duration left = validUntil.remaining();
        return left.isZero() ? PlatformThreads.call(this::untilExpiry) : left;
    }

    Session.State state() {
        if (hasEnded()) {
            return Session.State.LOST;
        }
        return lastFailure == null ? Session.State.ACTIVE : Session.State.SUSPENDED;
    }

    /** Reads the clock, because the timer may not have run yet after a pause of the process. */
    boolean hasEnded() {
        if (!ended.isCancelled() && validFor().isZero()) {
            PlatformThreads.run(this::expire);
        }
        return ended.isCancelled();
    }

    void check() {
        hasEnded();
        ended.check();
    }

    void report(Requests.Progress latest) {
        // A report is sent in the background, so an invalid one has to fail here.
        Map<String, Object> fields = RequestBody.copyFields(latest);
        if (!(fields.get("percent") instanceof Long percent) || percent < 0 || percent > 100) {
            throw new InvalidException("the progress's percent must be 0 to 100, but is " + fields.get("percent"));
        }
        if (fields.get("note") instanceof String note) {
            Text.checked("the progress's note", note);
        }
        progress.set(fields);
    }

    /** Passes on each renewal, until the returned action runs. */
    Runnable listen(Consumer<Model.SessionRenewed> listener) {
        listeners.add(listener);
        return () -> listeners.remove(listener);
    }

    /** Renews after each change of the session, until it ends or the returned action runs. */
    Runnable watchForLosses() {
        var unwanted = new Cancellation();
        Runnable stopListening = context.engine().losses().listen(id, () -> revision, this::renewNow);
        Runnable detach = ended.onCancel(unwanted::cancel);
        unwanted.onCancel(reason -> {
            stopListening.run();
            detach.run();
        });
        return () -> unwanted.cancel(new CancellationException("nothing waits for a loss"));
    }

    /** Returns a future for the application that completes with {@code signal}, and watches for losses until then. */
    CompletableFuture<Void> whenCancelled(Cancellation signal) {
        if (hasEnded() || signal.isCancelled()) {
            return CompletableFuture.completedFuture(null);
        }
        return PlatformThreads.call(() -> {
            var future = new CompletableFuture<Void>();
            Runnable stopWatching = watchForLosses();
            Runnable detach = signal.onCancel(reason -> scheduler.execute(() -> future.complete(null)));
            future.whenComplete((value, error) -> PlatformThreads.run(() -> {
                stopWatching.run();
                detach.run();
            }));
            return future;
        });
    }

    /** Returns what is left of the last renewal, even if the session was closed locally. */
    synchronized Duration untilExpiry() {
        return validUntil.remaining();
    }

    /** Keeps a session that was closed locally alive in the cluster, until the returned action runs. */
    Runnable prolong() {
        var stop = new Cancellation();
        renewUntil(stop, scheduler.now(), response -> {}, error -> {});
        return () -> stop.cancel(new CancellationException("the session is no longer needed"));
    }

    /** Ends the session, because the cluster has reported with {@code error} that it no longer exists. */
    void noteGone(RuntimeException error) {
        ended.cancel(new SessionLostException(
                "session " + id + " has expired, or another client has ended it or broken its only claim",
                Failures.visible(error)));
    }

    /** Keeps a renewal from reporting a loss during a request that ends a private session, until the returned action runs. */
    Runnable expectEnd() {
        endings.incrementAndGet();
        return endings::decrementAndGet;
    }

    void renewNow() {
        renewEarly.run();
    }

    private void expire() {
        if (!ended.isCancelled()) {
            ended.cancel(new SessionLostException(
                    "session " + id + " is lost: no renewal succeeded within its TTL of " + Durations.format(ttl)
                            + ", because the cluster did not accept one, the process was paused or the clock jumped",
                    lastFailure));
        }
    }

    private void afterSuccess(Response response) {
        var renewed = response.decode(Model.SessionRenewed::fromJson);
        synchronized (this) {
            // The application may already have seen the loss, so a late response must not undo it.
            if (!validFor().isZero()) {
                validUntil = validUntil.orLater(response.sent().plus(renewed.validFor()));
                cancelExpiry.run();
                cancelExpiry = scheduler.at(validUntil, this::expire);
                lastFailure = null;
            }
        }

        revision = Math.max(revision, renewed.revision());
        listeners.forEach(listener -> listener.accept(renewed));
        sendProgress();
    }

    private void afterFailure(RuntimeException error) {
        lastFailure = Failures.visible(error);
        if (Failures.isSessionGone(error) && endings.get() == 0) {
            noteGone(error);
        }
    }

    /** A report has to be stored, so it travels apart from the renewals. */
    private void sendProgress() {
        Map<String, Object> reported = progress.get();
        if (reported == null || isSendingProgress.getAndSet(true)) {
            return;
        }

        Call call = Call.post("/v1/sessions/" + Text.segment(id) + "/renew").unkeyed();
        Futures.attempt(() -> context.send(call.json(Map.of("progress", reported)), ended))
                .whenComplete((response, failure) -> {
                    boolean isRejected = failure != null && Failures.isInvalidRequest(Futures.cause(failure));
                    if (isRejected) {
                        Engine.LOG.log(
                                Level.WARNING,
                                "a progress report of session " + id + " was rejected: "
                                        + Futures.cause(failure).getMessage());
                    }
                    if (failure == null || isRejected) {
                        progress.compareAndSet(reported, null);
                    }
                    isSendingProgress.set(false);
                });
    }
}
