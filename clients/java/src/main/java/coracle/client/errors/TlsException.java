package coracle.client.errors;

import org.jspecify.annotations.Nullable;

/** The TLS settings are unusable, or one side rejected the other's certificate. */
public final class TlsException extends CoracleException {
    private static final long serialVersionUID = 1;

    public TlsException(String message, @Nullable Throwable cause) {
        super(message, Effect.NONE, cause);
    }
}
