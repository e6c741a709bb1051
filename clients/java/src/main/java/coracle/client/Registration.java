package coracle.client;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.errors.ClosedException;
import coracle.client.errors.Effect;
import coracle.client.errors.InvalidException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Backoff;
import coracle.client.internal.concurrent.Blocking;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.concurrent.Recurring;
import coracle.client.internal.json.RequestBody;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import coracle.client.internal.transport.Response;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/**
 * A registered instance. It is renewed in the background, and registered again if the registry loses it. It ends for
 * good only when it is deregistered, drained or replaced, or when its credentials are rejected.
 */
public final class Registration implements AutoCloseable {
    /** The state of a registration. Those from {@link #DEREGISTERED} on are permanent. */
    public enum State {
        /** Renewals are succeeding. */
        REGISTERED,
        /** The last renewal failed. The client keeps trying, and registers again if necessary. */
        SUSPENDED,
        /** An operator has asked the instance to shut down. It is no longer picked. */
        DRAINING,
        /** This client or another one removed the instance. */
        DEREGISTERED,
        /** The deadline of a drain has passed. */
        DRAINED,
        /** Another client registered the same ID. */
        REPLACED,
        /** Renewals are rejected with 401 or 403, so the instance expires. */
        DENIED
    }

    /** An instance's own health. Only passing and warning instances are picked. */
    public enum Status {
        STARTING,
        PASSING,
        WARNING,
        CRITICAL,
        MAINTENANCE
    }

    private final Context context;
    private final String path;
    private final String id;
    private final Duration ttl;
    private final Duration linger;
    private final Cancellation stop = new Cancellation();
    private final Recurring renewals;
    private final Backoff backoff = new Backoff();
    private final CompletableFuture<State> ended = new CompletableFuture<>();
    /** The body for registering again, including later updates. */
    private final Map<String, Object> body;
    /** The updates that no renewal has delivered yet. */
    private final Map<String, Object> unsent = new HashMap<>();

    private CompletableFuture<?> registering = completedFuture(null);
    private @Nullable CompletableFuture<Void> deregistering;
    private volatile State state = State.REGISTERED;
    private volatile long generation;

    Registration(
            Context context, String path, String id, Requests.Registration instance, Duration ttl, Duration linger) {
        this.context = context;
        this.path = path;
        this.id = id;
        this.ttl = ttl;
        this.linger = linger;
        body = RequestBody.copyFields(Arguments.required("the instance", instance));
        renewals = new Recurring(context.scheduler(), stop, this::renew);
    }

    CompletableFuture<Registration> start(Cancellation cancellation) {
        var registered = register();
        Runnable detach = context.engine().calls().onCancel(reason -> deregister());
        stop.onCancel(reason -> detach.run());
        return Futures.then(
                cancellation.waitFor(registered),
                due -> {
                    renewals.runBy(due);
                    return completedFuture(this);
                },
                error -> {
                    deregister();
                    return failedFuture(error);
                });
    }

    public String id() {
        return id;
    }

    public State state() {
        return ended.getNow(state);
    }

    /** Returns a future that completes with the permanent state. Shut down when it does. */
    public CompletableFuture<State> ended() {
        return context.observe(ended);
    }

    /** Sets the instance's health. It is sent in the background, at once. */
    public void setStatus(Status status) {
        update("status", Arguments.required("the status", status).name().toLowerCase(Locale.ROOT));
    }

    /** Sets the instance's share of the traffic, 0 to 1000. It is sent in the background, at once. */
    public void setWeight(int weight) {
        if (weight < 0 || weight > 1000) {
            throw new InvalidException("the weight must be 0 to 1000, but is " + weight);
        }
        update("weight", weight);
    }

    /** Reports the instance's load, 0 to 1, with the next renewal. */
    public synchronized void setLoad(double load) {
        if (!(load >= 0 && load <= 1)) {
            throw new InvalidException("the load must be 0 to 1, but is " + load);
        }
        unsent.put("load", String.format(Locale.ROOT, "%.3f", load));
    }

    /** Deregisters, and then lingers so that callers notice. Close your port after this returns. */
    @Override
    public void close() {
        Blocking.join(deregisterAndLinger());
    }

    public CompletableFuture<Void> closeAsync() {
        return context.observe(deregisterAndLinger());
    }

    private CompletableFuture<Void> deregisterAndLinger() {
        Duration pause = ended.isDone() ? Duration.ZERO : linger;
        return deregister()
                .thenCompose(ignored -> Futures.ended(
                        context.scheduler().sleep(pause, context.engine().background())));
    }

    CompletableFuture<Void> deregister() {
        var done = new CompletableFuture<Void>();
        CompletableFuture<?> inFlight;
        synchronized (this) {
            if (deregistering != null) {
                return deregistering;
            }
            deregistering = context.engine().track(done, List.of(path));
            inFlight = registering;
        }
        boolean hasEnded = ended.isDone();
        end(State.DEREGISTERED);
        // A registration in flight decides which generation has to be removed.
        var removed = Futures.ended(inFlight)
                .thenCompose(ignored -> hasEnded || generation == 0
                        ? completedFuture(Optional.<Response>empty())
                        : context.sendUnless(
                                Call.delete(path).query("generation", generation),
                                context.engine().background(),
                                ErrorCode.INSTANCE_NOT_FOUND,
                                ErrorCode.INSTANCE_REPLACED));
        Futures.forward(removed.thenAccept(response -> {}), done);
        return done;
    }

    private void update(String name, Object value) {
        synchronized (this) {
            body.put(name, value);
            unsent.put(name, value);
        }
        renewals.runBy(context.scheduler().now());
    }

    /** Registers, and returns when the first renewal is due. It is never cancelled, so that the generation is known. */
    private CompletableFuture<Moment> register() {
        var registered = new CompletableFuture<Moment>();
        Call call;
        CompletableFuture<Void> earlier;
        synchronized (this) {
            if (deregistering != null) {
                return failedFuture(new ClosedException("the registration is closed", Effect.NONE));
            }
            call = Call.put(path).query("ttl", ttl).json(body);
            // A cancelled registration of the same ID must not arrive later and replace this one.
            earlier = context.engine().cleanupsOf(List.of(path));
            registering = registered;
        }
        Futures.forward(
                earlier.thenCompose(
                                ignored -> context.send(call, context.engine().background()))
                        .thenApply(response -> {
                            generation =
                                    response.decode(Model.Instance::fromJson).generation();
                            state = State.REGISTERED;
                            return response.isReplayed()
                                    ? response.sent()
                                    : response.sent().plus(ttl.dividedBy(3));
                        }),
                registered);
        return registered;
    }

    private CompletableFuture<Moment> renew() {
        Map<String, Object> updates;
        synchronized (this) {
            updates = Map.copyOf(unsent);
        }
        Moment started = context.scheduler().now();
        Call call = Call.post(path + "/renew").query("generation", generation).queries(updates);
        return Futures.then(
                context.transport()
                        .renew(call, ttl, stop, response -> response.decode(Model.InstanceRenewed::fromJson)),
                renewed -> {
                    synchronized (this) {
                        updates.forEach(unsent::remove);
                    }
                    backoff.reset();
                    state = renewed.status().equals("draining") && renewed.leaves() != null
                            ? State.DRAINING
                            : State.REGISTERED;
                    return completedFuture(started.plus(ttl.dividedBy(3)));
                },
                this::afterFailedRenewal);
    }

    private CompletableFuture<Moment> afterFailedRenewal(RuntimeException error) {
        Object cause = Failures.member(error, "ended");
        boolean isGone = Failures.isSessionGone(error) || Failures.hasCode(error, ErrorCode.INSTANCE_NOT_FOUND);
        if (Failures.hasCode(error, ErrorCode.INSTANCE_REPLACED)) {
            end(State.REPLACED);
        } else if ("deregistered".equals(cause)) {
            end(State.DEREGISTERED);
        } else if ("drained".equals(cause) || (isGone && state == State.DRAINING)) {
            end(State.DRAINED);
        } else if (isGone) {
            return register().exceptionally(failure -> retryLater(Futures.cause(failure)));
        }
        return completedFuture(retryLater(error));
    }

    private Moment retryLater(RuntimeException error) {
        if (context.transport().isDeniedForGood(error)) {
            end(State.DENIED);
        }
        state = state == State.DRAINING ? state : State.SUSPENDED;
        return context.scheduler()
                .now()
                .plus(Failures.pauseAfter(error, Durations.min(backoff.next(), ttl.dividedBy(6))));
    }

    private void end(State permanent) {
        if (ended.complete(permanent) && permanent != State.DEREGISTERED) {
            Engine.LOG.log(Level.WARNING, "the registration " + path + " has ended: " + permanent);
        }
        stop.cancel(new CancellationException("the registration has ended"));
    }
}
