package coracle.client.internal.transport;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Text;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/** Caches the access token. Concurrent calls share one login, or one read of the token file. */
final class AccessTokens {
    private final Credentials credentials;
    private final Executor blocking;
    private final Function<Call, CompletableFuture<Response>> send;
    private @Nullable CompletableFuture<Optional<String>> current;

    AccessTokens(Credentials credentials, Executor blocking, Function<Call, CompletableFuture<Response>> send) {
        this.credentials = credentials;
        this.blocking = blocking;
        this.send = send;
    }

    /** Returns the token. The future also identifies it for {@link #discard}. */
    synchronized CompletableFuture<Optional<String>> get() {
        if (current == null || current.isCompletedExceptionally()) {
            current = Futures.attempt(this::fetch);
        }
        return current;
    }

    /** Forgets a rejected token. Returns whether there can be another one. */
    synchronized boolean discard(CompletableFuture<Optional<String>> rejected) {
        if (current == rejected) {
            current = null;
        }
        return credentials instanceof Credentials.TokenFile || credentials instanceof Credentials.Login;
    }

    private CompletableFuture<Optional<String>> fetch() {
        if (credentials instanceof Credentials.Token token) {
            return completedFuture(checked(token.secret().get()));
        }
        if (credentials instanceof Credentials.TokenFile source) {
            return CompletableFuture.supplyAsync(
                    () -> checked(Credentials.readSecret("token", source.file())), blocking);
        }
        if (credentials instanceof Credentials.Login login) {
            return CompletableFuture.supplyAsync(login.password(), blocking)
                    .thenApply(
                            password -> new Requests.Login().user(login.user()).password(password))
                    .thenCompose(body -> send.apply(
                            Call.post("/v1/auth/login").json(body).unkeyed().anonymous()))
                    .thenApply(response ->
                            checked(response.decode(Model.LoggedIn::fromJson).token()));
        }
        return completedFuture(Optional.empty());
    }

    private static Optional<String> checked(String token) {
        return Optional.of(Text.header("the access token", token.strip()));
    }
}
