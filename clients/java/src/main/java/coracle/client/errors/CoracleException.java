package coracle.client.errors;

import org.jspecify.annotations.Nullable;

/** The base class of every error that the client throws. */
public abstract class CoracleException extends RuntimeException {
    private static final long serialVersionUID = 1;
    private static final String UNKNOWN_EFFECT = " (the call may have taken effect)";

    private final Effect effect;

    CoracleException(String message, Effect effect, @Nullable Throwable cause) {
        super(
                effect == Effect.UNKNOWN && !String.valueOf(message).endsWith(UNKNOWN_EFFECT)
                        ? message + UNKNOWN_EFFECT
                        : message,
                cause);
        this.effect = effect;
    }

    /** Returns whether the call may have taken effect, considering all its attempts. */
    public Effect effect() {
        return effect;
    }
}
