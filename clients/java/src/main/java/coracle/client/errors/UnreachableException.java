package coracle.client.errors;

import org.jspecify.annotations.Nullable;

/** No node responded before the call's timeout. */
public final class UnreachableException extends CoracleException {
    private static final long serialVersionUID = 1;

    public UnreachableException(String message, Effect effect, @Nullable Throwable cause) {
        super(message, effect, cause);
    }
}
