package coracle.client.internal;

import coracle.client.errors.InvalidException;
import org.jspecify.annotations.Nullable;

/** Checks the application's arguments. */
public final class Arguments {
    private Arguments() {}

    public static <T> T required(String what, @Nullable T argument) {
        if (argument == null) {
            throw new InvalidException(what + " must not be null");
        }
        return argument;
    }

    public static long positive(String what, long argument) {
        if (argument < 1) {
            throw new InvalidException(what + " must be at least 1, but is " + argument);
        }
        return argument;
    }
}
