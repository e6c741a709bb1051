package coracle.client.internal;

import coracle.client.internal.concurrent.PlatformThreads;
import java.lang.System.Logger.Level;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/** Logs on a thread of its own, because the application's log handler can block, and must not stop a timer. */
public final class BackgroundLog {
    /** Further records are dropped while the handler is blocked. */
    private static final int MAX_WAITING = 10_000;

    private final System.Logger target = System.getLogger("coracle.client");
    /** Its thread is not a daemon, so that the last warnings of a process are written. */
    private final Executor writer = new ThreadPoolExecutor(
            0,
            1,
            10,
            TimeUnit.MILLISECONDS,
            new LinkedBlockingQueue<>(MAX_WAITING),
            Thread.ofPlatform()
                    .name("coracle-log")
                    .daemon(false)
                    .inheritInheritableThreadLocals(false)
                    .factory(),
            new ThreadPoolExecutor.DiscardPolicy());

    BackgroundLog() {}

    public void log(Level level, String message) {
        log(level, message, null);
    }

    public void log(Level level, String message, @Nullable Throwable error) {
        PlatformThreads.run(() -> writer.execute(() -> write(level, message, error)));
    }

    /** Returns a future that succeeds when the records so far are written. */
    CompletableFuture<Void> flushed() {
        return CompletableFuture.runAsync(() -> {}, writer);
    }

    private void write(Level level, String message, @Nullable Throwable error) {
        target.log(level, message, error);
    }
}
