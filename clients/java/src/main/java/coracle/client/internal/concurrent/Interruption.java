package coracle.client.internal.concurrent;

/** Interrupts the thread that created it, but only while that thread is inside a block of application code. */
public final class Interruption {
    private final Thread thread = Thread.currentThread();
    private final boolean isObserved;
    private boolean hasLeft;
    private boolean hasInterrupted;
    private boolean mayHaveBeenNoticed = true;

    public Interruption() {
        this(false);
    }

    private Interruption(boolean isObserved) {
        this.isObserved = isObserved;
    }

    /** Like the constructor, and tracks {@link #mayHaveBeenNoticed}. Such blocks must not be nested. */
    public static Interruption observed() {
        if (Thread.currentThread() instanceof PoolThread own) {
            own.startObserving();
        }
        return new Interruption(true);
    }

    /** Interrupts from a pool thread, because an interrupt can block, for example while it closes a file channel. */
    public void start(Scheduler scheduler) {
        scheduler.bursts().execute(this::interrupt);
    }

    private synchronized void interrupt() {
        if (!hasLeft && !hasInterrupted) {
            hasInterrupted = true;
            if (isObserved && thread instanceof PoolThread own) {
                own.interruptUnnoticed();
            } else {
                thread.interrupt();
            }
        }
    }

    /** Ends the block on its thread, and clears our interrupt. Returns whether that interrupt was still set. */
    public synchronized boolean leave() {
        if (!hasLeft && isObserved && thread instanceof PoolThread own) {
            mayHaveBeenNoticed = own.stopObserving();
        }
        hasLeft = true;
        return hasInterrupted && Thread.interrupted();
    }

    /** After {@link #leave}, returns false if the block certainly ran as it would have without the interrupt. */
    public synchronized boolean mayHaveBeenNoticed() {
        return mayHaveBeenNoticed;
    }
}
