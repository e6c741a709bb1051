package coracle.client;

import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.concurrent.Recurring;
import coracle.client.internal.concurrent.Scheduler;
import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicBoolean;

/** Runs a {@link HealthCheck}, and turns the results of its probes into a status. */
final class HealthChecker {
    private static final int FAILURES_TO_CHANGE = 3;
    private static final int SUCCESSES_TO_CHANGE = 2;
    private static final Duration FIRST_STARTUP_PAUSE = Duration.ofMillis(100);
    private static final Duration LAST_STARTUP_PAUSE = Duration.ofSeconds(1);

    private final HealthCheck check;
    private final Scheduler scheduler;
    private final Cancellation stop;
    private final AtomicBoolean isProbing = new AtomicBoolean();

    /** The result that last changed the status. */
    private Health health = new Health(Registration.Status.STARTING, "");

    private boolean hasSucceeded;
    private int failures;
    private int successes;
    private Duration startupPause = FIRST_STARTUP_PAUSE;

    HealthChecker(HealthCheck check, Scheduler scheduler, Cancellation stop) {
        this.check = check;
        this.scheduler = scheduler;
        this.stop = stop;
    }

    synchronized Health health() {
        return health;
    }

    synchronized boolean hasSucceeded() {
        return hasSucceeded;
    }

    /** Probes until the registration ends. */
    void start(Runnable onChange) {
        // The quick probes at startup must not make a slow start critical sooner than normal ones would.
        Moment earlyUntil = scheduler.now().plus(check.interval.multipliedBy(FAILURES_TO_CHANGE));
        var probes = new Recurring(
                scheduler,
                stop,
                () -> probe().thenApply(result -> {
                    if (record(result, !earlyUntil.hasPassed())) {
                        onChange.run();
                    }
                    return scheduler.now().plus(nextPause());
                }));
        probes.runBy(scheduler.now());
    }

    CompletableFuture<Health> probe() {
        var result = new CompletableFuture<Health>();
        var timedOut = Health.critical("the health check timed out after " + Durations.format(check.timeout));
        // A probe that ignores its interrupt is not called again until it has returned.
        var call = new FutureTask<>(() -> result.complete(isProbing.getAndSet(true) ? timedOut : callProbe()));
        Runnable abort = () -> {
            if (result.complete(timedOut)) {
                call.cancel(true);
            }
        };
        Runnable cancelTimer = scheduler.after(check.timeout, abort);
        Runnable detach = stop.onCancel(reason -> abort.run());
        scheduler.execute(call);
        return result.whenComplete((value, error) -> {
            cancelTimer.run();
            detach.run();
        });
    }

    private Health callProbe() {
        try {
            return Objects.requireNonNull(check.probe.call(), "the health check returned null");
        } catch (Exception | Error error) {
            return Health.critical(Objects.requireNonNullElse(error.getMessage(), error.toString()));
        } finally {
            isProbing.set(false);
        }
    }

    /** Applies a probe's result. Returns whether the status changed. */
    synchronized boolean record(Health result, boolean isEarly) {
        boolean differs = !result.status.equals(health.status);
        successes = differs && result.isUp() ? successes + 1 : 0;
        failures = differs && !result.isUp() ? failures + 1 : 0;
        boolean changes = result.isUp()
                ? !hasSucceeded || successes >= SUCCESSES_TO_CHANGE
                : failures >= FAILURES_TO_CHANGE && (hasSucceeded || !isEarly);
        if (changes) {
            health = result;
            hasSucceeded |= result.isUp();
            failures = 0;
            successes = 0;
        }
        return changes;
    }

    private synchronized Duration nextPause() {
        Duration pause =
                health.status.equals("starting") ? Durations.min(startupPause, check.interval) : check.interval;
        startupPause = Durations.min(startupPause.multipliedBy(2), LAST_STARTUP_PAUSE);
        return pause.multipliedBy(ThreadLocalRandom.current().nextInt(900, 1100))
                .dividedBy(1000);
    }
}
