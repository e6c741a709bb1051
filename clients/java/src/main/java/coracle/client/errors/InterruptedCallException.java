package coracle.client.errors;

/** The thread was interrupted, which cancelled its blocking call. The thread's interrupt status remains set. */
public final class InterruptedCallException extends CoracleException {
    private static final long serialVersionUID = 1;

    public InterruptedCallException(Effect effect) {
        super("the call was cancelled because its thread was interrupted", effect, null);
    }
}
