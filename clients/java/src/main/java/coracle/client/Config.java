package coracle.client;

import coracle.client.errors.InvalidException;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Credentials;
import coracle.client.internal.transport.SecretFile;
import coracle.client.internal.transport.Tls;
import java.net.URI;
import java.net.URISyntaxException;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;
import org.jspecify.annotations.Nullable;

/** The settings of a client. The client copies them when it is created, and reads files only when it needs them. */
public final class Config {
    private static final List<String> SCHEMES = List.of("http", "https");

    private List<String> endpoints = List.of("http://127.0.0.1:7070");
    private Duration timeout = Duration.ofSeconds(30);
    private Credentials credentials = new Credentials.None();
    private Tls tls = new Tls(null, null, null, null);
    private boolean combinesSends = true;
    private Supplier<@Nullable String> traceparent = () -> null;
    private InstantSource wallClock = InstantSource.system();

    /** Creates the default settings, which ignore the environment. */
    public Config() {}

    /** Reads the {@code CORACLE_*} variables that the command line uses. */
    public static Config fromEnvironment() {
        return fromEnvironment(System.getenv());
    }

    /**
     * Reads the settings from the given variables. An empty variable counts as unset. {@code CORACLE_TOKEN} takes
     * precedence over {@code CORACLE_USER}, and that over {@code CORACLE_TOKEN_FILE}.
     */
    public static Config fromEnvironment(Map<String, String> variables) {
        Function<String, Optional<String>> variable =
                name -> Optional.ofNullable(variables.get("CORACLE_" + name)).filter(text -> !text.isEmpty());

        var config = new Config();
        variable.apply("URL").ifPresent(text -> named("CORACLE_URL", () -> config.url(text)));
        variable.apply("TIMEOUT")
                .ifPresent(text -> named("CORACLE_TIMEOUT", () -> config.timeout(Durations.parse(text))));

        Function<String, Optional<Path>> file = name -> variable.apply(name).map(text -> path(name, text));
        if (variable.apply("TOKEN").isPresent()) {
            named("CORACLE_TOKEN", () -> config.token(variable.apply("TOKEN").get()));
        } else if (variable.apply("USER").isPresent()) {
            Path password = file.apply("PASSWORD_FILE")
                    .orElseThrow(() -> new InvalidException("CORACLE_USER is set, so set CORACLE_PASSWORD_FILE too"));
            config.login(variable.apply("USER").get(), password);
        } else if (variable.apply("TOKEN_FILE").isPresent()) {
            config.tokenFile(file.apply("TOKEN_FILE").get());
        }

        file.apply("CACERT").ifPresent(config::caFile);
        Optional<Path> key = file.apply("KEY");
        Optional<Path> certificate = file.apply("CERT");
        if (key.isPresent() && certificate.isEmpty()) {
            throw new InvalidException("CORACLE_KEY is set, so set CORACLE_CERT too");
        }
        certificate.ifPresent(path -> config.clientCertificate(path, key.orElse(path)));
        return config;
    }

    private static Path path(String variable, String text) {
        try {
            return Path.of(text);
        } catch (InvalidPathException error) {
            // The exception quotes the text, which may be a secret.
            throw new InvalidException("CORACLE_" + variable + " is not a file name: " + error.getReason());
        }
    }

    /** Adds the variable's name to the error about its value. */
    private static void named(String variable, Runnable setter) {
        try {
            setter.run();
        } catch (InvalidException error) {
            throw new InvalidException(variable + ": " + error.getMessage(), error);
        }
    }

    /** Sets the base URLs of the nodes, separated by commas. The default is {@code http://127.0.0.1:7070}. */
    public Config url(String urls) {
        if (Text.checked("the URL", urls).contains("@")) {
            throw new InvalidException("a URL must not contain credentials; configure a token or a login instead");
        }
        var parsed = Arrays.stream(urls.split(","))
                .map(String::strip)
                .filter(url -> !url.isEmpty())
                .map(Config::endpoint)
                .toList();
        if (parsed.isEmpty()) {
            throw new InvalidException("the list of URLs is empty; pass one such as http://127.0.0.1:7070");
        }
        endpoints = parsed;
        return this;
    }

    private static String endpoint(String url) {
        if (url.contains("?") || url.contains("#")) {
            throw new InvalidException("a node's URL must not have a query or a fragment");
        }

        String advice = "\"" + url + "\" is not the URL of a node; write it like http://127.0.0.1:7070";
        try {
            var uri = new URI(url.contains("://") ? url : "http://" + url);
            String scheme = String.valueOf(uri.getScheme()).toLowerCase(Locale.ROOT);
            if (uri.getHost() == null && String.valueOf(uri.getRawAuthority()).contains("_")) {
                throw new InvalidException("Java's HTTP client does not accept the underscore in the host name of \""
                        + url + "\"; use another name for the host, or its IP address");
            }

            // A mistyped scheme, as in "http:/n1:7070", would otherwise become the host name.
            if (!SCHEMES.contains(scheme)
                    || uri.getHost() == null
                    || (uri.getPort() < 0 && SCHEMES.contains(uri.getHost().toLowerCase(Locale.ROOT)))
                    || uri.getRawAuthority().endsWith(":")
                    || uri.getPort() == 0
                    || uri.getPort() > 0xffff) {
                throw new InvalidException(advice);
            }
            return scheme + "://" + uri.getRawAuthority() + uri.getRawPath().replaceAll("/+$", "");
        } catch (URISyntaxException error) {
            throw new InvalidException(advice, error);
        }
    }

    /** Sets the time for one call with all its retries, 30 s by default. A wait comes on top. */
    public Config timeout(Duration duration) {
        timeout = Durations.positive("the timeout", duration);
        return this;
    }

    /** Sets whether concurrent sends and publishes share requests under load, which they do by default. */
    public Config combineSends(boolean isEnabled) {
        combinesSends = isEnabled;
        return this;
    }

    /** Sets a function that returns the calling thread's W3C {@code traceparent}, or null if it has none. */
    public Config traceparent(Supplier<@Nullable String> current) {
        traceparent = Arguments.required("the traceparent function", current);
        return this;
    }

    /** Authenticates with an access token. */
    public Config token(String token) {
        if (Text.checked("the access token", token).isBlank()) {
            throw new InvalidException("the access token is blank; pass a token, or set none");
        }
        String secret = SecretFile.trimToken(token, "the access token is not one word of ASCII");
        credentials = new Credentials.Token(() -> secret);
        return this;
    }

    /** Authenticates with the token in a file, which is read again whenever the cluster rejects the token. */
    public Config tokenFile(Path file) {
        credentials = new Credentials.TokenFile(new SecretFile("token", Arguments.required("the token file", file)));
        return this;
    }

    /** Logs in as a user, and again whenever the login expires. */
    public Config login(String user, String password) {
        Text.checked("the password", password);
        credentials = new Credentials.Login(Text.checked("the user", user), () -> password, false);
        return this;
    }

    /** Logs in with the password in the first line of a file. */
    public Config login(String user, Path passwordFile) {
        Arguments.required("the password file", passwordFile);
        credentials = new Credentials.Login(Text.checked("the user", user), new SecretFile("password", passwordFile));
        return this;
    }

    /** Trusts the certificates in a PEM or DER file instead of the JVM's. */
    public Config caFile(Path file) {
        tls = new Tls(null, Arguments.required("the CA file", file), tls.certFile(), tls.keyFile());
        return this;
    }

    /** Presents a client certificate. The files are PEM or DER, and can be the same. The key must not be encrypted. */
    public Config clientCertificate(Path certificate, Path key) {
        tls = new Tls(
                null,
                tls.caFile(),
                Arguments.required("the certificate", certificate),
                Arguments.required("the key", key));
        return this;
    }

    /** Uses your own TLS context instead of PEM files. */
    public Config sslContext(SSLContext context) {
        tls = new Tls(Arguments.required("the SSLContext", context), null, null, null);
        return this;
    }

    Config wallClock(InstantSource clock) {
        wallClock = clock;
        return this;
    }

    Context newContext() {
        var engine = new Engine(endpoints, credentials, tls, timeout, wallClock, combinesSends);
        return new Context(engine, timeout, traceparent);
    }

    /** Describes the settings without any secret. */
    @Override
    public String toString() {
        return "Config[endpoints=" + endpoints + ", timeout=" + timeout + ", credentials=" + credentials + ", " + tls
                + "]";
    }
}
