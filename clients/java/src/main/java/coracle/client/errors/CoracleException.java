package coracle.client.errors;

import org.jspecify.annotations.Nullable;

/** The base class of every error that the client throws. */
public abstract class CoracleException extends RuntimeException {
    private static final long serialVersionUID = 1;

    private final Effect effect;

    CoracleException(String message, Effect effect, @Nullable Throwable cause) {
        super(effect == Effect.UNKNOWN ? message + " (the call may have taken effect)" : message, cause);
        this.effect = effect;
    }

    /** Returns whether the call may have taken effect, considering all its attempts. */
    public Effect effect() {
        return effect;
    }
}
