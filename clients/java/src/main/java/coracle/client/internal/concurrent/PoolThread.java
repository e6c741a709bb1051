package coracle.client.internal.concurrent;

/**
 * A thread of the client, which knows whether application code may have noticed an interrupt that is still set.
 *
 * <p>Code learns of an interrupt in three ways. It calls {@link #isInterrupted}. It clears the interrupt, with {@link
 * Thread#interrupted} or an {@link InterruptedException}, and only {@link #interrupt} sets it again. Or it is blocked
 * in a channel or selector, which calls {@link #isInterrupted} before it blocks. A doubtful case counts as noticed.
 */
final class PoolThread extends Thread {
    private static final StackWalker CALLERS = StackWalker.getInstance(StackWalker.Option.RETAIN_CLASS_REFERENCE);

    private volatile boolean mayHaveNoticed = true;

    PoolThread(Runnable task, String name) {
        super(null, task, name, 0, false);
        setDaemon(true);
    }

    void startObserving() {
        mayHaveNoticed = false;
    }

    /** Returns whether an interrupt may have been noticed since {@link #startObserving}. */
    boolean stopObserving() {
        boolean result = mayHaveNoticed;
        mayHaveNoticed = true;
        return result;
    }

    void interruptUnnoticed() {
        super.interrupt();
    }

    @Override
    public void interrupt() {
        mayHaveNoticed = true;
        super.interrupt();
    }

    @Override
    public boolean isInterrupted() {
        boolean isSet = super.isInterrupted();
        if (!mayHaveNoticed
                && (isSet || CALLERS.getCallerClass().getPackageName().equals("java.nio.channels.spi"))) {
            mayHaveNoticed = true;
        }
        return isSet;
    }
}
