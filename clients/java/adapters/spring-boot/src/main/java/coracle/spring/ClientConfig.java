package coracle.spring;

import static org.springframework.util.StringUtils.hasLength;

import coracle.client.Config;
import coracle.client.errors.InvalidException;
import java.nio.file.Path;
import java.util.Locale;

/** Translates the properties into the client's settings. An empty value counts as unset, as it does for the CLI. */
public final class ClientConfig {
    private ClientConfig() {}

    public static Config from(CoracleProperties properties) {
        if (!hasLength(properties.url())) {
            throw new InvalidException(
                    "coracle.url is not set; set it to a URL such as http://127.0.0.1:7070, or set coracle.enabled=false");
        }

        var config = new Config();
        named("coracle.url", () -> config.url(properties.url()));
        if (properties.timeout() != null) {
            named("coracle.timeout", () -> config.timeout(properties.timeout()));
        }
        addCredentials(properties, config);

        if (hasLength(properties.cacert())) {
            requireHttps("coracle.cacert", properties.url());
            config.caFile(Path.of(properties.cacert()));
        }
        if (hasLength(properties.cert())) {
            requireHttps("coracle.cert", properties.url());
            String key = hasLength(properties.key()) ? properties.key() : properties.cert();
            config.clientCertificate(Path.of(properties.cert()), Path.of(key));
        } else if (hasLength(properties.key())) {
            throw new InvalidException("coracle.key is set, so set coracle.cert too");
        }

        return config;
    }

    private static void addCredentials(CoracleProperties properties, Config config) {
        if (hasLength(properties.token())) {
            named("coracle.token", () -> config.token(properties.token()));
        } else if (hasLength(properties.user())) {
            if (hasLength(properties.password()) == hasLength(properties.passwordFile())) {
                throw new InvalidException(
                        "coracle.user is set, so set exactly one of coracle.password and coracle.password-file");
            } else if (hasLength(properties.password())) {
                config.login(properties.user(), properties.password());
            } else {
                config.login(properties.user(), Path.of(properties.passwordFile()));
            }
        } else if (hasLength(properties.tokenFile())) {
            config.tokenFile(Path.of(properties.tokenFile()));
        } else if (hasLength(properties.password())) {
            throw new InvalidException("coracle.password is set, so set coracle.user too");
        } else if (hasLength(properties.passwordFile())) {
            throw new InvalidException("coracle.password-file is set, so set coracle.user too");
        }
    }

    /** The client would ignore the file and connect in plaintext, also to a URL without a scheme. */
    private static void requireHttps(String property, String urls) {
        for (String url : urls.split(",")) {
            if (!url.isBlank() && !url.strip().toLowerCase(Locale.ROOT).startsWith("https://")) {
                throw new InvalidException(property + " is set, so each URL in coracle.url must start with https://");
            }
        }
    }

    private static void named(String property, Runnable setter) {
        try {
            setter.run();
        } catch (InvalidException error) {
            throw new InvalidException(property + ": " + error.getMessage(), error);
        }
    }
}
