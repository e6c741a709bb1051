package coracle.client.internal.concurrent;

/** Interrupts the thread that created it, but only while that thread is inside a block of application code. */
public final class Interruption {
    private final Thread thread = Thread.currentThread();
    private boolean hasLeft;
    private boolean hasInterrupted;

    public synchronized void interrupt() {
        if (!hasLeft && !hasInterrupted) {
            hasInterrupted = true;
            thread.interrupt();
        }
    }

    /** Ends the block on its thread, and clears our interrupt. Returns whether that interrupt was still set. */
    public synchronized boolean leave() {
        hasLeft = true;
        return hasInterrupted && Thread.interrupted();
    }
}
