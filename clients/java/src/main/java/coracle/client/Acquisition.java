package coracle.client;

import coracle.client.errors.CoracleException;
import coracle.client.errors.Effect;
import coracle.client.errors.NotAcquiredException;
import coracle.client.errors.SessionLostException;
import coracle.client.generated.ErrorCode;
import coracle.client.internal.Context;
import coracle.client.internal.Engine;
import coracle.client.internal.Names;
import coracle.client.internal.concurrent.Backoff;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Fields;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.ClusterId;
import coracle.client.internal.transport.Failures;
import coracle.client.internal.transport.Response;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * Obtains one claim. A free lock or permit takes one request, which also opens the claim's session. Otherwise it waits in
 * steps. The position belongs to the session, so each step may go to a different node.
 */
final class Acquisition {
    /**
     * What is claimed.
     *
     * @param request builds the request for one step
     * @param grants reads the holds from a successful response
     */
    record Target(
            String family,
            List<String> names,
            String releaseVerb,
            Supplier<Call> request,
            Function<Response, List<Claim.Hold>> grants) {
        /** Creates the target for a single object. */
        static Target of(String family, String name, String releaseVerb, Supplier<Call> request) {
            return new Target(
                    family,
                    List.of(name),
                    releaseVerb,
                    request,
                    response -> response.decode(json ->
                            List.of(new Claim.Hold(family, name, new Fields(json).required("token", Fields.LONG)))));
        }

        Call release(String name) {
            return Call.post("/v1/" + family + "/" + Text.segment(name) + "/" + releaseVerb);
        }

        @Override
        public String toString() {
            return family + "/" + String.join(",", names);
        }
    }

    private final Context context;
    private final ClaimSettings settings;
    private final Target target;
    private final List<String> objects;
    private final Duration wait;
    private final Nesting waiting;
    private final Nesting lasting;
    private final Backoff backoff = new Backoff();
    /** The end of the wait, once that has started. */
    private volatile Context.@Nullable Deadline end;

    Acquisition(Claimable<?> handle, Duration wait) {
        this(handle, wait, handle.settings.nesting(), handle.settings.nesting());
    }

    /** {@code waiting} are the locks that wait for the grant, and {@code lasting} those that also enclose the claim. */
    Acquisition(Claimable<?> handle, Duration wait, Nesting waiting, Nesting lasting) {
        this.waiting = waiting;
        this.lasting = lasting;
        context = handle.context;
        settings = handle.settings;
        target = handle.target();
        objects = target.names().stream()
                .map(name -> target.family() + "/" + Names.fold(name))
                .toList();
        this.wait = Durations.checked("the wait", wait);
    }

    CompletableFuture<Claim> run(Cancellation cancellation) {
        // A leader that has lost its term in an outage campaigns again before it can open a session.
        if (target.family().equals("elections")
                && !context.transport().cluster().equals(ClusterId.UNKNOWN)) {
            end = context.deadline(wait);
        }
        return Futures.repeat(() -> Futures.recover(
                attempt(cancellation).thenApply(Optional::of), error -> startOver(error, cancellation)));
    }

    /** A waiter holds nothing, so after a temporary fault it can continue with another session. */
    private CompletableFuture<Optional<Claim>> startOver(RuntimeException error, Cancellation cancellation) {
        boolean isLost = error instanceof SessionLostException || Failures.isSessionGone(error);
        if (isLost && end == null) {
            end = context.deadline(wait);
        }

        Context.Deadline deadline = end;
        boolean mayPass = isLost || Failures.isTemporary(error);
        if (!mayPass || settings.session() != null || deadline == null || deadline.hasPassed()) {
            return CompletableFuture.failedFuture(error);
        }
        Engine.LOG.log(Level.WARNING, "the wait for " + target + " starts over: " + error.getMessage());
        return Futures.again(context.scheduler().sleep(deadline.step(backoff.next()), cancellation));
    }

    private CompletableFuture<Claim> attempt(Cancellation cancellation) {
        if (settings.session() != null || target.family().equals("elections")) {
            return waitInSteps(cancellation);
        }

        var tried = ClaimSettings.awaitReleases(context, objects, cancellation).thenCompose(_ -> tryOnce(cancellation));
        return Futures.recover(
                tried,
                error -> isBusy(error) && !wait.isZero()
                        ? waitInSteps(cancellation)
                        : CompletableFuture.failedFuture(explain(error)));
    }

    /** Claims a free object with a private session, which has no name that would identify this process. */
    private CompletableFuture<Claim> tryOnce(Cancellation cancellation) {
        Call call = target.request()
                .get()
                .query("ttl", settings.ttl())
                .query("owner", settings.name())
                .header("Coracle-Within", waiting.header(null));

        return Futures.then(
                context.send(call, cancellation),
                response -> {
                    var release = Release.ofPrivate(context, Session.adopt(context, response, settings.ttl()), objects);
                    startWait();
                    return orWithdraw(
                            release,
                            Futures.attempt(() -> CompletableFuture.completedFuture(grant(release, response))));
                },
                error -> error instanceof CoracleException known && known.effect() == Effect.NONE
                        ? CompletableFuture.failedFuture(error)
                        : Release.failAfter(undoTry(call), error));
    }

    /** Only the response to a try has the session that can release it, so the request is repeated with its key. */
    private CompletableFuture<?> undoTry(Call call) {
        var undone = context.withTimeout(settings.ttl())
                .send(call, context.engine().background())
                .thenApply(response -> response.decode(json -> new Fields(json).required("session", Fields.STRING)))
                .thenCompose(id -> context.cleanUp(Call.delete("/v1/sessions/" + Text.segment(id))));
        return context.scheduler()
                .endedWithin(context.timeout(), context.engine().track(undone, objects));
    }

    private CompletableFuture<Claim> waitInSteps(Cancellation cancellation) {
        return settings.prepare(context, objects, cancellation).thenCompose(release -> {
            Context.Deadline deadline = startWait();
            Cancellation sessionEnded = release.session().keepAlive().ended();
            return orWithdraw(
                    release,
                    cancellation.orElse(sessionEnded, stop -> Futures.repeat(() -> step(release, deadline, stop))));
        });
    }

    private Context.Deadline startWait() {
        Context.Deadline deadline = Objects.requireNonNullElse(end, context.deadline(wait));
        end = deadline;
        return deadline;
    }

    private CompletableFuture<Claim> orWithdraw(Release release, CompletableFuture<Claim> granted) {
        return Futures.recover(
                granted,
                error -> release.withdraw(
                        target.names().stream().map(target::release).toList(), explain(error)));
    }

    private CompletableFuture<Optional<Claim>> step(Release release, Context.Deadline deadline, Cancellation stop) {
        Duration step = deadline.step(Context.WAIT_STEP);
        Call call = target.request()
                .get()
                .query("owner", settings.owner())
                .header("Coracle-Within", waiting.header(release.session()))
                .waiting(step)
                .flag("keep", !step.isZero());

        return release.request(call, stop).thenApply(response -> {
            if (!response.isPending()) {
                return Optional.of(grant(release, response));
            }

            if (deadline.hasPassed()) {
                long position = response.decode(json -> new Fields(json).required("position", Fields.LONG));
                throw new NotAcquiredException(
                        target + " was not granted within " + Durations.format(wait)
                                + "; our position in its wait queue was " + position,
                        null);
            }

            return Optional.empty();
        });
    }

    private Claim grant(Release release, Response response) {
        List<Claim.Hold> holds = target.grants().apply(response);
        release.session().check();
        return new Claim(
                context,
                target,
                release,
                holds,
                lasting,
                response.revision().orElse(holds.get(0).token()));
    }

    private static boolean isBusy(RuntimeException error) {
        return Failures.hasCode(error, ErrorCode.LOCK_HELD, ErrorCode.PERMITS_EXHAUSTED, ErrorCode.NOT_ELECTED);
    }

    private RuntimeException explain(RuntimeException error) {
        if (isBusy(error)) {
            return new NotAcquiredException(target + " was not granted: " + error.getMessage(), error);
        }
        if (Failures.isSessionGone(error)) {
            return new SessionLostException("the session ended while it waited for " + target, error);
        }
        return error;
    }
}
