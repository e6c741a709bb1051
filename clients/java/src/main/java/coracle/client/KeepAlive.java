package coracle.client;

import coracle.client.errors.InvalidException;
import coracle.client.errors.SessionLostException;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.Context;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Backoff;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.concurrent.Recurring;
import coracle.client.internal.concurrent.Scheduler;
import coracle.client.internal.json.RequestBody;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import coracle.client.internal.transport.Urgency;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/** Renews a session, ends it locally when its validity runs out, and reports what each renewal found. */
final class KeepAlive {
    private final Context context;
    private final Scheduler scheduler;
    private final String id;
    private final String path;
    private final Duration ttl;
    private final Moment opened;
    private final Cancellation ended = new Cancellation();
    private final Backoff backoff = new Backoff();
    private final Recurring renewals;
    private final Set<Consumer<Report>> listeners = ConcurrentHashMap.newKeySet();
    private final AtomicReference<@Nullable Map<String, Object>> progress = new AtomicReference<>();
    private Moment validUntil;
    private Runnable cancelExpiry = () -> {};
    private volatile long revision;
    private volatile @Nullable RuntimeException lastFailure;

    /** A successful renewal. {@code readAt} is the revision at which the node read the session's holds. */
    record Report(Model.SessionRenewed renewed, long readAt, Moment sent) {}

    KeepAlive(Context context, Model.SessionCreated created, Moment sent) {
        this.context = context;
        scheduler = context.scheduler();
        id = created.id();
        path = "/v1/sessions/" + Text.segment(id);
        ttl = created.ttl();
        opened = sent;
        revision = created.revision();
        validUntil = sent.plus(created.validFor());
        renewals = new Recurring(scheduler, ended, this::renew);
    }

    /** Starts renewing. A session from a replayed response has already used up part of its TTL. */
    void start(boolean isReplayed) {
        synchronized (this) {
            cancelExpiry = scheduler.at(validUntil, this::expire);
        }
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
        renewals.runBy(isReplayed ? opened : opened.plus(ttl.dividedBy(3)));
    }

    /** Is cancelled when the session is lost or closed. */
    Cancellation ended() {
        return ended;
    }

    synchronized Duration validFor() {
        return ended.isCancelled() ? Duration.ZERO : validUntil.remaining();
    }

    Session.State state() {
        if (hasEnded()) {
            return Session.State.LOST;
        }
        return lastFailure == null ? Session.State.ACTIVE : Session.State.SUSPENDED;
    }

    /** Reads the clock, because the timer may not have run yet after a pause of the process. */
    boolean hasEnded() {
        if (validFor().isZero()) {
            expire();
        }
        return ended.isCancelled();
    }

    void check() {
        hasEnded();
        ended.check();
    }

    void report(Requests.Progress latest) {
        // A report is part of a renewal, so an invalid one has to fail here and not there.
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
    Runnable listen(Consumer<Report> listener) {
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
        var future = new CompletableFuture<Void>();
        Runnable stopWatching = watchForLosses();
        Runnable detach = signal.onCancel(reason -> scheduler.execute(() -> future.complete(null)));
        future.whenComplete((value, error) -> {
            stopWatching.run();
            detach.run();
        });
        return future;
    }

    /** Returns what is left of the last renewal, even if the session was closed locally. */
    synchronized Duration untilExpiry() {
        return validUntil.remaining();
    }

    /** Keeps a session that was closed locally alive in the cluster, until the returned action runs. */
    Runnable prolong() {
        var stop = new Cancellation();
        new Recurring(scheduler, stop, () -> {
                    Moment next = scheduler.now().plus(ttl.dividedBy(6));
                    return context.transport()
                            .renew(Call.post(path + "/renew"), ttl, new Urgency(ttl, false), stop, response -> response)
                            .handle((response, error) -> next);
                })
                .runBy(scheduler.now());
        return () -> stop.cancel(new CancellationException("the session is no longer needed"));
    }

    /** Ends the session, because the cluster has reported with {@code error} that it no longer exists. */
    void noteGone(RuntimeException error) {
        ended.cancel(new SessionLostException(
                "session " + id + " has expired or was ended by another client", Failures.visible(error)));
    }

    private void renewNow() {
        renewals.runBy(scheduler.now());
    }

    private void expire() {
        if (!ended.isCancelled()) {
            ended.cancel(new SessionLostException(
                    "session " + id + " is lost: no renewal succeeded within its TTL of " + Durations.format(ttl)
                            + ", because the cluster did not accept one, the process was paused or the clock jumped",
                    lastFailure));
        }
    }

    private CompletableFuture<Moment> renew() {
        check();
        Call call = Call.post(path + "/renew").query("after", revision);
        Map<String, Object> reported = progress.get();
        if (reported != null) {
            call.json(Map.of("progress", reported));
        }

        return context.transport()
                .renew(
                        call,
                        ttl,
                        new Urgency(validFor(), backoff.hasFailed()),
                        ended,
                        response -> new Report(
                                response.decode(Model.SessionRenewed::fromJson),
                                response.revision().orElse(0L),
                                response.sent()))
                .handle((report, error) -> {
                    if (error != null) {
                        RuntimeException cause = Futures.cause(error);
                        return reported != null && Failures.isInvalidRequest(cause)
                                ? dropProgress(reported, cause)
                                : afterFailure(cause);
                    }

                    progress.compareAndSet(reported, null);
                    return afterSuccess(report);
                });
    }

    /** Renews again at once without the rejected report, which would otherwise fail every renewal. */
    private Moment dropProgress(Map<String, Object> rejected, RuntimeException error) {
        progress.compareAndSet(rejected, null);
        Engine.LOG.log(
                Level.WARNING,
                "a progress report of session " + id + " was rejected: "
                        + Failures.visible(error).getMessage());
        return scheduler.now();
    }

    private Moment afterSuccess(Report report) {
        synchronized (this) {
            // The application may already have seen the loss, so a late response must not undo it.
            if (!validFor().isZero()) {
                validUntil =
                        validUntil.orLater(report.sent().plus(report.renewed().validFor()));
                cancelExpiry.run();
                cancelExpiry = scheduler.at(validUntil, this::expire);
                lastFailure = null;
            }
        }
        backoff.reset();
        revision = Math.max(revision, report.renewed().revision());
        listeners.forEach(listener -> listener.accept(report));
        return report.sent().plus(ttl.dividedBy(3));
    }

    private Moment afterFailure(RuntimeException error) {
        lastFailure = Failures.visible(error);
        if (Failures.isSessionGone(error)) {
            noteGone(error);
        }
        if (context.transport().isDeniedForGood(error)) {
            Engine.LOG.log(
                    Level.WARNING,
                    "session " + id + " is no longer renewed: "
                            + Failures.visible(error).getMessage());
        }
        Duration pause =
                Failures.isDenied(error) ? ttl.dividedBy(12) : Durations.min(backoff.next(), ttl.dividedBy(12));
        return scheduler
                .now()
                .plus(context.transport().isDeniedForGood(error) ? Moment.FOREVER : Failures.pauseAfter(error, pause));
    }
}
