package coracle.spring;

import static java.time.temporal.ChronoUnit.SECONDS;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.boot.convert.DurationUnit;

/**
 * The starter's settings. Those of the connection are named so that Spring also binds the CORACLE_* variables to them.
 *
 * @param enabled Whether the starter creates any beans.
 * @param url Base URLs of the nodes, separated by commas.
 * @param timeout Time for one call with all its retries. The default is 30 seconds.
 * @param token Access token. It takes precedence over a user, and a user over a token file.
 * @param tokenFile File with an access token, which is read again when the token is rejected.
 * @param user User to log in as.
 * @param password Password of the user.
 * @param passwordFile File with the password of the user.
 * @param cacert File with the certificates to trust instead of the JVM's.
 * @param cert File with a client certificate.
 * @param key File with the client certificate's key, unless the certificate's file has it.
 * @param healthTimeout Time after which the health indicator reports DOWN.
 */
@ConfigurationProperties(prefix = "coracle", ignoreUnknownFields = false)
public record CoracleProperties(
        @DefaultValue("true") boolean enabled,
        @Nullable String url,
        @DurationUnit(SECONDS) @Nullable Duration timeout,
        @Nullable String token,
        @Nullable String tokenFile,
        @Nullable String user,
        @Nullable String password,
        @Nullable String passwordFile,
        @Nullable String cacert,
        @Nullable String cert,
        @Nullable String key,
        @DurationUnit(SECONDS) @DefaultValue("5s") Duration healthTimeout,
        @DefaultValue Discovery discovery,
        @DefaultValue Registration registration,
        @DefaultValue Locks locks) {
    public CoracleProperties {
        if (healthTimeout.isNegative() || healthTimeout.isZero()) {
            throw new IllegalArgumentException("coracle.health-timeout must be positive, but is " + healthTimeout);
        }
    }

    /**
     * How the application finds services.
     *
     * @param enabled Whether the starter creates discovery clients, and turns off LoadBalancer's cache.
     * @param tags Tags that an instance must have, by service.
     */
    public record Discovery(
            @DefaultValue("true") boolean enabled,
            @DefaultValue Map<String, String[]> tags) {}

    /**
     * How the application registers itself.
     *
     * @param enabled Whether the starter creates a service registry, and registers the application.
     * @param name Name of the service. The default is spring.application.name.
     * @param id ID of the instance. The default is its address and port.
     * @param address Address that callers use. The default is server.address, or else one that is not loopback.
     * @param port Port that callers use. The default is the web server's.
     * @param secure Whether callers use HTTPS. The default follows server.ssl.
     * @param metadata Metadata of the instance. The entries zone, version and weight set those fields instead.
     * @param tags Tags of the instance.
     * @param ttl Time for which callers can still pick the instance after a crash.
     * @param linger Time between deregistering and closing the port, in which callers learn of the change.
     */
    public record Registration(
            @DefaultValue("true") boolean enabled,
            @Nullable String name,
            @Nullable String id,
            @Nullable String address,
            @Nullable Integer port,
            @Nullable Boolean secure,
            @DefaultValue Map<String, String> metadata,
            @DefaultValue List<String> tags,
            @DurationUnit(SECONDS) @DefaultValue("15s") Duration ttl,
            @DurationUnit(SECONDS) @DefaultValue("1s") Duration linger) {
        public Registration {
            checkTtl("coracle.registration.ttl", ttl);
        }
    }

    /**
     * The locks of both the LockRegistry and ShedLock.
     *
     * @param prefix Text before each lock's name, which separates applications that share a cluster.
     * @param ttl Time for which a lock stays held after its holder crashes.
     * @param shutdownTimeout Time for which closing the application context waits for locks that are in use.
     */
    public record Locks(
            @DefaultValue("") String prefix,
            @DurationUnit(SECONDS) @DefaultValue("15s") Duration ttl,
            @DurationUnit(SECONDS) @DefaultValue("10s") Duration shutdownTimeout) {
        public Locks {
            checkTtl("coracle.locks.ttl", ttl);
            if (shutdownTimeout.isNegative()) {
                throw new IllegalArgumentException(
                        "coracle.locks.shutdown-timeout must not be negative, but is " + shutdownTimeout);
            }
        }
    }

    /** The cluster would reject the value too, but only when the first lock is needed. */
    private static void checkTtl(String property, Duration ttl) {
        if (ttl.compareTo(Duration.ofSeconds(1)) < 0 || ttl.compareTo(Duration.ofHours(24)) > 0) {
            throw new IllegalArgumentException(property + " must be 1s to 24h, but is " + ttl);
        }
    }

    /** Omits the credentials, and the URL, into which they are sometimes put by mistake. */
    @Override
    public String toString() {
        return "CoracleProperties[" + registration + ", " + locks + "]";
    }
}
