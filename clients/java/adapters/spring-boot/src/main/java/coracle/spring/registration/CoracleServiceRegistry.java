package coracle.spring.registration;

import coracle.client.Coracle;
import coracle.client.Registration.State;
import coracle.client.Registration.Status;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import java.time.Duration;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.cloud.client.serviceregistry.Registration;
import org.springframework.cloud.client.serviceregistry.ServiceRegistry;

/** Registers instances. Each is renewed in the background, and registered again if the cluster loses it. */
public final class CoracleServiceRegistry implements ServiceRegistry<Registration> {
    /** The identity of an instance in the cluster. */
    private record Key(String service, String id) {
        static Key of(@Nullable Registration instance) {
            Objects.requireNonNull(instance, "the registration must not be null");
            return new Key(instance.getServiceId(), CoracleRegistration.idOf(instance.getInstanceId(), instance));
        }
    }

    private static final Log LOG = LogFactory.getLog(CoracleServiceRegistry.class);
    private static final Duration SHUTDOWN_TIMEOUT = Duration.ofSeconds(3);

    private final Coracle client;
    private final Duration ttl;
    private final Duration linger;
    private final Map<Key, coracle.client.Registration> registered = new ConcurrentHashMap<>();

    public CoracleServiceRegistry(Coracle client, Duration ttl, Duration linger) {
        this.client = client;
        this.ttl = ttl;
        this.linger = linger;
    }

    /** Registers an instance as healthy. It replaces any instance with the same service and ID. */
    @Override
    public void register(@Nullable Registration instance) {
        register(Objects.requireNonNull(instance, "the registration must not be null"), Status.PASSING);
    }

    void register(Registration instance, Status status) {
        var key = Key.of(instance);
        var body = describe(instance).status(status.name().toLowerCase(Locale.ROOT));
        var service = client.service(key.service()).ttl(ttl).linger(linger);
        var replaced = registered.put(key, service.register(key.id(), body).standBy());
        if (replaced != null) {
            replaced.closeAsync();
        }
    }

    private static Requests.Registration describe(Registration instance) {
        var metadata = new LinkedHashMap<>(Objects.requireNonNullElse(instance.getMetadata(), Map.of()));
        var body = new Requests.Registration()
                .address(instance.getHost())
                .port(instance.getPort())
                .scheme(instance.isSecure() ? "https" : "http")
                .zone(metadata.remove("zone"))
                .version(metadata.remove("version"));
        if (instance instanceof CoracleRegistration own) {
            body.tags(own.getTags());
        }

        String weight = metadata.remove("weight");
        if (weight != null) {
            if (!weight.matches("[0-9]{1,3}|1000")) {
                throw new IllegalArgumentException("the metadata entry weight must be 0 to 1000, but is " + weight);
            }
            body.weight(Long.parseLong(weight));
        }
        return body.meta(metadata);
    }

    /** Removes an instance that this registry has registered, and then lingers so that callers notice. */
    @Override
    public void deregister(@Nullable Registration instance) {
        var registration = registered.remove(Key.of(instance));
        if (registration != null) {
            registration.close();
        }
    }

    /** Sets the status to {@code UP}, {@code DOWN} or {@code OUT_OF_SERVICE}. It is sent in the background. */
    @Override
    public void setStatus(Registration instance, String status) {
        Status translated = switch (status.toUpperCase(Locale.ROOT)) {
            case "UP" -> Status.PASSING;
            case "DOWN" -> Status.CRITICAL;
            case "OUT_OF_SERVICE" -> Status.MAINTENANCE;
            default ->
                throw new IllegalArgumentException("the status must be UP, DOWN or OUT_OF_SERVICE, but is " + status);
        };
        if (!report(instance, translated, "")) {
            throw new IllegalStateException("cannot set the status of an instance that this application has not "
                    + "registered, or that was since drained or deregistered: " + Key.of(instance));
        }
    }

    /** Returns false if the instance is not registered. */
    boolean report(Registration instance, Status status, String note) {
        var registration = registered.get(Key.of(instance));
        if (registration == null || registration.state().compareTo(State.DEREGISTERED) >= 0) {
            return false;
        }
        registration.setStatus(status, note);
        return true;
    }

    /**
     * Reads the status from the cluster, as a string: {@code UP}, {@code DOWN}, {@code OUT_OF_SERVICE}, {@code STARTING},
     * or {@code UNKNOWN} if there is no such instance.
     */
    @Override
    @SuppressWarnings("unchecked") // The interface lets the caller choose the type.
    public <T> T getStatus(Registration instance) {
        var key = Key.of(instance);
        String status = client.service(key.service()).instances().stream()
                .filter(found -> found.id().equals(key.id()))
                .map(Model.Instance::status)
                .findAny()
                .orElse("");
        return (T)
                switch (status) {
                    case "passing", "warning" -> "UP";
                    case "critical" -> "DOWN";
                    case "maintenance", "draining" -> "OUT_OF_SERVICE";
                    case "starting" -> "STARTING";
                    default -> "UNKNOWN";
                };
    }

    /** Deregisters all instances. It gives up after a few seconds, and they then expire with their TTL. */
    @Override
    public void close() {
        closeBriefly(registered.keySet());
    }

    /** Like {@link #deregister}, but an outage does not hold up a shutdown. */
    void deregisterBriefly(Registration instance) {
        closeBriefly(List.of(Key.of(instance)));
    }

    private void closeBriefly(Collection<Key> keys) {
        var closing = keys.stream()
                .map(registered::remove)
                .filter(Objects::nonNull)
                .map(coracle.client.Registration::closeAsync)
                .toArray(CompletableFuture<?>[]::new);
        try {
            CompletableFuture.allOf(closing)
                    .orTimeout(SHUTDOWN_TIMEOUT.plus(linger).toMillis(), TimeUnit.MILLISECONDS)
                    .join();
        } catch (CompletionException error) {
            LOG.warn("stopping without having deregistered from Coracle: " + error.getCause());
        }
    }
}
