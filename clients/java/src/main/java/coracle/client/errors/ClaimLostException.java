package coracle.client.errors;

import org.jspecify.annotations.Nullable;

/** A claim or delivery is no longer ours. Stop the work that it protected. */
public final class ClaimLostException extends CoracleException {
    private static final long serialVersionUID = 1;

    public ClaimLostException(String message, @Nullable Throwable cause) {
        super(message, Effect.NONE, cause);
    }
}
