package coracle.client.internal.transport;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.errors.InvalidException;
import coracle.client.errors.ProblemException;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Text;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Function;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** Caches the access token. Concurrent calls share one login, or one read of the token file. */
final class AccessTokens {
    /** How long a password that is no longer valid is not sent again. Wrong passwords throttle a user's logins. */
    private static final Duration LOGIN_PAUSE = Duration.ofSeconds(30);

    private record RejectedLogin(Supplier<String> password, long atNanos, ProblemException error) {}

    private final Credentials credentials;
    private final Executor blocking;
    private final Function<Call, CompletableFuture<Response>> send;
    private @Nullable CompletableFuture<Optional<String>> current;
    private volatile @Nullable String lastSecret;
    private volatile boolean hasLoggedIn;
    private volatile @Nullable RejectedLogin rejectedLogin;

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
        if (!(credentials instanceof Credentials.TokenFile || credentials instanceof Credentials.Login)) {
            return false;
        }
        if (current == rejected) {
            current = null;
        }
        return true;
    }

    private CompletableFuture<Optional<String>> fetch() {
        return switch (credentials) {
            case Credentials.Token token ->
                completedFuture(checked(token.secret().get()));
            case Credentials.TokenFile source ->
                CompletableFuture.supplyAsync(() -> checked(read(source.file()::readToken)), blocking);
            case Credentials.Login login ->
                CompletableFuture.supplyAsync(() -> read(login.password()), blocking)
                        .thenCompose(password -> logIn(login.user(), password));
            case Credentials.None _ -> completedFuture(Optional.empty());
        };
    }

    /** The previous secret stays in use if its file is being replaced, or was a pipe. */
    private String read(Supplier<String> source) {
        try {
            lastSecret = source.get();
        } catch (InvalidException error) {
            if (lastSecret == null) {
                throw error;
            }
        }
        return Objects.requireNonNull(lastSecret);
    }

    private CompletableFuture<Optional<String>> logIn(String user, String password) {
        var last = rejectedLogin;
        if (last != null
                && last.password().get().equals(password)
                && System.nanoTime() - last.atNanos() < LOGIN_PAUSE.toNanos()) {
            throw last.error();
        }

        var body = new Requests.Login().user(user).password(password);
        return send.apply(Call.post("/v1/auth/login").json(body).unkeyed().anonymous())
                .thenApply(response ->
                        checked(response.decode(Model.LoggedIn::fromJson).token()))
                .whenComplete((token, error) -> {
                    if (error == null) {
                        hasLoggedIn = true;
                    } else if (hasLoggedIn
                            && Futures.cause(error) instanceof ProblemException problem
                            && problem.status() == 401) {
                        rejectedLogin = new RejectedLogin(() -> password, System.nanoTime(), problem);
                    }
                });
    }

    private static Optional<String> checked(String token) {
        return Optional.of(Text.header("the access token", token.strip()));
    }
}
