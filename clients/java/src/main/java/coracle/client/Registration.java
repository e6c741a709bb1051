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
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.concurrent.PlatformThreads;
import coracle.client.internal.json.RequestBody;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import coracle.client.internal.transport.Renewer;
import coracle.client.internal.transport.Response;
import coracle.client.internal.transport.Transport;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;

/**
 * A registered instance. It is renewed in the background, and registered again if the registry loses it. It ends for
 * good only when it is deregistered, drained or replaced, or when credentials that are not in a file are rejected.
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
    private final String service;
    private final String path;
    private final String id;
    private final Duration ttl;
    private final Duration linger;
    private final Cancellation stop = new Cancellation();
    /** The application could hold this object's own monitor. */
    private final Object lock = new Object();

    private final CompletableFuture<State> ended = new CompletableFuture<>();
    /** The body for registering again, including later updates. */
    private final Map<String, Object> body;
    /** The updates that the cluster does not have yet. The value of "status" is a {@link Health}. */
    private final Map<String, Object> unsent = new ConcurrentHashMap<>();

    private final @Nullable HealthChecker checker;
    private final AtomicBoolean isSendingUpdates = new AtomicBoolean();

    private CompletableFuture<?> registering = completedFuture(null);
    private @Nullable CompletableFuture<Void> deregistering;
    private volatile State state = State.REGISTERED;
    private volatile long generation;
    private volatile boolean standsBy;
    private volatile Runnable renewEarly = () -> {};

    Registration(
            Context context,
            String service,
            String id,
            Requests.Registration instance,
            Duration ttl,
            Duration linger,
            @Nullable HealthCheck check) {
        this.context = context;
        this.service = service;
        path = "/v1/services/" + Text.segment(service) + "/instances/" + Text.segment(id);
        this.id = id;
        this.ttl = ttl;
        this.linger = linger;
        body = RequestBody.copyFields(Arguments.required("the instance", instance));
        checker = check == null ? null : new HealthChecker(check, context.scheduler(), stop);
    }

    CompletableFuture<Registration> start(Cancellation cancellation) {
        var registered = register();
        Runnable detach = context.engine().calls().onCancel(reason -> deregister());
        stop.onCancel(reason -> detach.run());
        return Futures.then(
                cancellation.waitFor(registered),
                due -> {
                    keepAlive(due);
                    if (checker != null) {
                        checker.start(this::renewNow);
                    }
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

    /**
     * If another process registers the same ID, suspends this registration until that instance is gone, instead of
     * ending it. An instance with a random ID always does this. Returns this registration.
     */
    public Registration standBy() {
        standsBy = true;
        return this;
    }

    public State state() {
        return ended.getNow(state);
    }

    /** Returns a future that completes with the permanent state. Shut down when it does. */
    public CompletableFuture<State> ended() {
        return context.observe(() -> ended);
    }

    /**
     * Sets the instance's health. It is sent in the background, at once. With a {@link HealthCheck}, maintenance
     * overrides the check, and any other status returns control to it.
     */
    public void setStatus(Status status) {
        setStatus(status, "");
    }

    /** Sets the instance's health, with a reason that is shortened to 256 bytes and stored if the status changes. */
    public void setStatus(Status status, String note) {
        var health = new Health(status, note);
        update(() -> {
            health.writeTo(body);
            if (health.isUp()) {
                body.remove("unverified");
            }
            unsent.put("status", health);
        });
    }

    /** Sets the instance's share of the traffic, 0 to 1000. It is sent in the background, at once. */
    public void setWeight(int weight) {
        if (weight < 0 || weight > 1000) {
            throw new InvalidException("the weight must be 0 to 1000, but is " + weight);
        }
        update(() -> {
            body.put("weight", weight);
            unsent.put("weight", weight);
        });
    }

    private void update(Runnable change) {
        PlatformThreads.run(() -> {
            synchronized (lock) {
                change.run();
            }
            renewNow();
        });
    }

    /** Reports the instance's load, 0 to 1, after the next renewal. */
    public void setLoad(double load) {
        if (!(load >= 0 && load <= 1)) {
            throw new InvalidException("the load must be 0 to 1, but is " + load);
        }
        unsent.put("load", String.format(Locale.ROOT, "%.3f", load));
    }

    /** Deregisters, and then lingers so that callers notice. Close your port after this returns. */
    @Override
    public void close() {
        context.join(this::deregisterAndLinger);
    }

    public CompletableFuture<Void> closeAsync() {
        return context.observe(this::deregisterAndLinger);
    }

    private CompletableFuture<Void> deregisterAndLinger() {
        Duration pause = ended.isDone() ? Duration.ZERO : linger;
        return deregister()
                .thenCompose(_ -> Futures.ended(
                        context.scheduler().sleep(pause, context.engine().background())));
    }

    CompletableFuture<Void> deregister() {
        var done = new CompletableFuture<Void>();
        CompletableFuture<?> inFlight;
        synchronized (lock) {
            if (deregistering != null) {
                return deregistering;
            }
            deregistering = context.engine().track(done, List.of(path));
            inFlight = registering;
        }

        boolean hasEnded = ended.isDone();
        ended.complete(State.DEREGISTERED);
        end(State.DEREGISTERED);

        // A registration in flight decides which generation has to be removed.
        var removed = Futures.ended(inFlight)
                .thenCompose(_ -> hasEnded || generation == 0
                        ? completedFuture(Optional.<Response>empty())
                        : context.sendUnless(
                                Call.delete(path)
                                        .query("generation", generation)
                                        .flag("keep_overrides", true),
                                context.engine().background(),
                                ErrorCode.INSTANCE_NOT_FOUND,
                                ErrorCode.INSTANCE_REPLACED));
        removed.whenComplete((response, error) -> {
            if (error != null) {
                Engine.LOG.log(
                        Level.WARNING,
                        path + " was not deregistered, and expires with its TTL: "
                                + Futures.cause(error).getMessage());
            }
        });

        Futures.forward(removed.thenAccept(response -> {}), done);
        return done;
    }

    private void renewNow() {
        renewEarly.run();
    }

    private static boolean overridesCheck(@Nullable Object status) {
        return "maintenance".equals(status) || "draining".equals(status);
    }

    private Map<String, Object> registrationBody() {
        var fields = new HashMap<>(body);
        if (checker != null) {
            synchronized (checker) {
                if (!overridesCheck(body.get("status"))) {
                    checker.health().writeTo(fields);
                }
                fields.put("unverified", !checker.hasSucceeded());
            }
        }
        return fields;
    }

    /** Registers, and returns when the first renewal is due. It is never cancelled, so that the generation is known. */
    private CompletableFuture<Moment> register() {
        var registered = new CompletableFuture<Moment>();
        Call call;
        CompletableFuture<Void> earlier;
        synchronized (lock) {
            if (deregistering != null) {
                return failedFuture(new ClosedException("the registration is closed", Effect.NONE));
            }

            call = Call.put(path).query("ttl", ttl).json(registrationBody());
            // A cancelled registration of the same ID must not arrive later and replace this one.
            earlier = context.engine().cleanupsOf(List.of(path));
            registering = registered;
        }

        Futures.forward(
                earlier.thenCompose(_ -> context.send(call, context.engine().background()))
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

    /** Renews the current generation from {@code due} on. */
    private void keepAlive(Moment due) {
        var period = new Cancellation();
        Runnable detach = stop.onCancel(period::cancel);
        period.onCancel(reason -> detach.run());

        var item = new Renewer.Item(
                "instances",
                ttl,
                () -> Map.of("service", service, "id", id, "generation", generation),
                this::afterRenewal,
                error -> afterFailedRenewal(error, period));
        renewEarly = context.engine().renewer().keepAlive(item, due, period);
    }

    private void afterRenewal(Response response) {
        var renewed = response.decode(Model.InstanceRenewed::fromJson);
        state = renewed.status().equals("draining") && renewed.leaves() != null ? State.DRAINING : State.REGISTERED;
        sendUpdates(renewed.status());
    }

    /**
     * Sends the updates apart from the renewals, because they have to be stored. The check's status is sent only right
     * after a renewal has returned another one, so that it does not overwrite a maintenance that an operator has started.
     */
    private void sendUpdates(String recorded) {
        Map<String, Object> updates = Map.copyOf(unsent);
        var parameters = new HashMap<>(updates);
        if (updates.get("status") instanceof Health health) {
            health.writeTo(parameters);
        }
        if (checker != null) {
            Health checked = checker.health();
            boolean hasStatus = updates.containsKey("status");
            boolean applies = !overridesCheck(hasStatus ? parameters.get("status") : recorded);
            if (applies && (hasStatus || !checked.status.equals(recorded))) {
                checked.writeTo(parameters);
            }
        }
        if (parameters.isEmpty() || isSendingUpdates.getAndSet(true)) {
            return;
        }

        // A longer call could deliver a status that the next renewal would have shown to be outdated.
        Context brief = context.withTimeout(Durations.max(ttl.dividedBy(3), Transport.ATTEMPT_TIMEOUT));
        Call call = Call.post(path + "/renew").query("generation", generation).queries(parameters);
        brief.send(call.unkeyed(), stop).whenComplete((response, error) -> {
            if (error == null) {
                updates.forEach(unsent::remove);
            }
            isSendingUpdates.set(false);
            // The renewal for an update that was made meanwhile may have found this one still in flight.
            if (error == null && (unsent.containsKey("status") || unsent.containsKey("weight"))) {
                renewNow();
            }
        });
    }

    private void afterFailedRenewal(RuntimeException error, Cancellation period) {
        Object cause = Failures.member(error, "ended");
        boolean isGone = Failures.isSessionGone(error) || Failures.hasCode(error, ErrorCode.INSTANCE_NOT_FOUND);
        boolean isReplaced = Failures.hasCode(error, ErrorCode.INSTANCE_REPLACED);
        if (isReplaced && !standsBy) {
            end(State.REPLACED);
        } else if ("deregistered".equals(cause)) {
            end(State.DEREGISTERED);
        } else if ("drained".equals(cause) || (isGone && state == State.DRAINING)) {
            end(State.DRAINED);
        } else if (isGone) {
            period.cancel(error);
            registerAgain();
        } else if (isReplaced) {
            suspend(error);
            period.cancel(error);
            keepAlive(context.scheduler().now().plus(ttl.dividedBy(3)));
        } else {
            suspend(error);
        }
    }

    /** Repeats until it succeeds. After a lost response, renewing the old generation would look like a replacement. */
    private void registerAgain() {
        var backoff = new Backoff();
        Futures.repeat(() -> Futures.recover(register().thenApply(Optional::of), error -> {
                    suspend(error);
                    return Futures.again(
                            context.scheduler().sleep(Durations.min(backoff.next(), ttl.dividedBy(6)), stop));
                }))
                .thenAccept(this::keepAlive);
    }

    private void suspend(RuntimeException error) {
        if (context.transport().endsDiscovery(error)) {
            end(State.DENIED);
        }
        if (state == State.REGISTERED && !ended.isDone()) {
            Engine.LOG.log(
                    Level.WARNING,
                    "the registration " + path + " cannot be renewed, and is retried: "
                            + Failures.visible(error).getMessage());
        }
        state = state == State.DRAINING ? state : State.SUSPENDED;
    }

    private void end(State permanent) {
        if (ended.complete(permanent)) {
            Engine.LOG.log(Level.WARNING, "the registration " + path + " has ended: " + permanent);
        }
        stop.cancel(new CancellationException("the registration has ended"));
    }
}
