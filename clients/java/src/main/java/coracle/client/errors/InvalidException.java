package coracle.client.errors;

import org.jspecify.annotations.Nullable;

/** An argument or setting is invalid. Nothing was sent. */
public final class InvalidException extends CoracleException {
    private static final long serialVersionUID = 1;

    public InvalidException(String message) {
        this(message, null);
    }

    public InvalidException(String message, @Nullable Throwable cause) {
        super(message, Effect.NONE, cause);
    }
}
