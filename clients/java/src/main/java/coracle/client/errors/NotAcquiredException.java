package coracle.client.errors;

import org.jspecify.annotations.Nullable;

/** A lock, permit, leadership or barrier was not granted within the wait. */
public final class NotAcquiredException extends CoracleException {
    private static final long serialVersionUID = 1;

    public NotAcquiredException(String message, @Nullable Throwable cause) {
        super(message, Effect.NONE, cause);
    }
}
