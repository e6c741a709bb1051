package coracle.client.internal.concurrent;

import java.time.Duration;
import java.time.InstantSource;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * A client's clock and threads. All are daemon threads that start on demand and end when they are idle.
 *
 * <p>Timers run on one thread that never blocks and never runs application code. Everything else runs on an unbounded
 * pool, so the application cannot delay a renewal by occupying threads. Its virtual threads stay outside, through
 * {@link PlatformThreads}.
 */
public final class Scheduler implements Executor {
    private static final long TICK_MILLIS = 200;
    private static final long IDLE_SECONDS = 10;

    private final InstantSource wallClock;
    private final ScheduledThreadPoolExecutor timer = new ScheduledThreadPoolExecutor(1, daemons("coracle-timer"));
    private final ThreadPoolExecutor pool = new ThreadPoolExecutor(
            0, Integer.MAX_VALUE, IDLE_SECONDS, TimeUnit.SECONDS, new SynchronousQueue<>(), daemons("coracle-worker"));
    private final Executor bursts = new BurstExecutor(this::startThread);
    private final Set<Alarm> alarms = ConcurrentHashMap.newKeySet();
    private final AtomicBoolean isTicking = new AtomicBoolean();

    public Scheduler(InstantSource wallClock) {
        this.wallClock = wallClock;
        timer.setRemoveOnCancelPolicy(true);
        timer.setKeepAliveTime(IDLE_SECONDS, TimeUnit.SECONDS);
        timer.allowCoreThreadTimeOut(true);
        timer.setRejectedExecutionHandler(new ThreadPoolExecutor.DiscardPolicy());
        // Futures must complete even after the client was closed.
        pool.setRejectedExecutionHandler((task, executor) -> task.run());
    }

    private static ThreadFactory daemons(String name) {
        var count = new AtomicInteger();
        return task -> new PoolThread(task, name + "-" + count.incrementAndGet());
    }

    public Moment now() {
        return Moment.now(wallClock);
    }

    /** Runs a task that may block. */
    @Override
    public void execute(Runnable task) {
        pool.execute(task);
    }

    /** Returns the executor for tasks that may block and arrive many at a time, such as the handlers of one receive. */
    public Executor bursts() {
        return bursts;
    }

    private void startThread(Runnable task) {
        if (pool.isShutdown()) {
            new PoolThread(task, "coracle-worker-closed").start();
        } else {
            pool.execute(task);
        }
    }

    /** Runs a short task after {@code delay} on the monotonic clock. Returns the action that cancels it. */
    public Runnable after(Duration delay, Runnable task) {
        Future<?> scheduled =
                timer.schedule(task, Durations.min(delay, Moment.FOREVER).toNanos(), TimeUnit.NANOSECONDS);
        return () -> scheduled.cancel(false);
    }

    /** Runs a short task at {@code moment}, also if the machine was suspended. Returns the action that cancels it. */
    public Runnable at(Moment moment, Runnable task) {
        var alarm = new Alarm(moment, task);
        alarms.add(alarm);
        Runnable cancel = after(moment.remaining(), () -> fire(alarm));
        startTicking();
        return () -> {
            alarms.remove(alarm);
            cancel.run();
        };
    }

    public CompletableFuture<Void> sleep(Duration delay, Cancellation cancellation) {
        var done = new CompletableFuture<Void>();
        Runnable cancel = after(delay, () -> done.complete(null));
        done.whenComplete((value, error) -> cancel.run());
        return cancellation.bind(done);
    }

    /** Returns a future that succeeds when {@code future} has ended, or else after {@code limit}. */
    public CompletableFuture<Void> endedWithin(Duration limit, CompletableFuture<?> future) {
        CompletableFuture<Void> done = Futures.ended(future);
        Runnable cancel = after(limit, () -> done.complete(null));
        return done.whenComplete((value, error) -> cancel.run());
    }

    private void fire(Alarm alarm) {
        if (alarms.remove(alarm)) {
            alarm.task.run();
        }
    }

    private void startTicking() {
        if (!alarms.isEmpty() && isTicking.compareAndSet(false, true)) {
            after(Duration.ofMillis(TICK_MILLIS), this::tick);
        }
    }

    /** Fires the alarms that are due on the wall clock, which the timer does not see. */
    private void tick() {
        isTicking.set(false);
        startTicking();
        long wallMillis = wallClock.millis();
        for (Alarm alarm : alarms) {
            if (alarm.moment.wallMillis() <= wallMillis) {
                fire(alarm);
            }
        }
    }

    /** Drops all timers. Tasks that are running on the pool finish. */
    public void shutdown() {
        timer.shutdownNow();
        pool.shutdown();
    }

    private static final class Alarm {
        private final Moment moment;
        private final Runnable task;

        Alarm(Moment moment, Runnable task) {
            this.moment = moment;
            this.task = task;
        }
    }
}
