package coracle.client.internal.concurrent;

import coracle.client.internal.Engine;
import java.lang.System.Logger.Level;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * Runs tasks that arrive together and may block, without waking a thread for each.
 *
 * <p>Whenever a task is queued, one more thread is on its way. So short tasks share a few threads, and no task waits for
 * another to end.
 */
final class BurstExecutor implements Executor {
    private final Executor threads;
    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();
    private final AtomicBoolean isThreadComing = new AtomicBoolean();

    /** {@code threads} must start each task on another thread, however many are running. */
    BurstExecutor(Executor threads) {
        this.threads = threads;
    }

    @Override
    public void execute(Runnable task) {
        tasks.add(task);
        requestThread();
    }

    private void requestThread() {
        if (isThreadComing.compareAndSet(false, true)) {
            try {
                threads.execute(this::drain);
            } catch (OutOfMemoryError noThread) {
                // The queued tasks run when a thread has finished its task, or with the next request.
                isThreadComing.set(false);
                Engine.LOG.log(Level.WARNING, "cannot start a thread, so handlers and callbacks are delayed", noThread);
            }
        }
    }

    private void drain() {
        isThreadComing.set(false);
        for (Runnable task = tasks.poll(); task != null; task = tasks.poll()) {
            if (!tasks.isEmpty()) {
                requestThread();
            }

            // The previous task may have left an interrupt behind.
            Thread.interrupted();
            task.run();
        }
    }
}
