package coracle.client.errors;

import org.jspecify.annotations.Nullable;

/** A session has ended, or could not be renewed in time. This is permanent. */
public final class SessionLostException extends CoracleException {
    private static final long serialVersionUID = 1;

    public SessionLostException(String message, @Nullable Throwable cause) {
        super(message, Effect.NONE, cause);
    }
}
