package coracle.client.errors;

/** The client or the object in use was closed before or during the call. */
public final class ClosedException extends CoracleException {
    private static final long serialVersionUID = 1;

    public ClosedException(String message, Effect effect) {
        super(message, effect, null);
    }
}
