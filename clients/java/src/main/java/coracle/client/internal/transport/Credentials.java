package coracle.client.internal.transport;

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
    record TokenFile(SecretFile file) implements Credentials {}

    /** A user, who logs in again when the cluster rejects the login's token. */
    record Login(String user, Supplier<String> password, boolean isFromFile) implements Credentials {
        public Login(String user, SecretFile passwordFile) {
            this(user, passwordFile::readLine, true);
        }

        @Override
        public String toString() {
            return "Login[user=" + user + "]";
        }
    }
}
