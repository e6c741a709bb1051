package coracle.client.internal.transport;

import coracle.client.errors.InvalidException;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.function.Supplier;

/** Where the access token comes from. No method and no error reveals a secret. */
public sealed interface Credentials {
    /** Authentication is disabled, or a client certificate identifies us. */
    record None() implements Credentials {}

    /** A fixed token. */
    record Token(Supplier<String> secret) implements Credentials {
        @Override
        public String toString() {
            return "Token[redacted]";
        }
    }

    /** A token that is read again from its file when the cluster rejects it. */
    record TokenFile(Path file) implements Credentials {}

    /** A user, who logs in again when the cluster rejects the login's token. */
    record Login(String user, Supplier<String> password) implements Credentials {
        @Override
        public String toString() {
            return "Login[user=" + user + "]";
        }
    }

    /** Reads the first line of a file, without the byte order mark that some editors write. */
    static String readSecret(String what, Path file) {
        try {
            String line = Files.readString(file)
                    .replaceFirst("^\\x{feff}", "")
                    .lines()
                    .findFirst()
                    .orElse("");
            if (line.isBlank()) {
                throw new InvalidException(
                        "the " + what + " file " + file + " is empty; write the " + what + " on its first line");
            }
            return line;
        } catch (IOException error) {
            throw new InvalidException("cannot read the " + what + " file " + file + ": " + error, error);
        }
    }
}
