package coracle.spring.discovery;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.Coracle;
import coracle.client.Resolver;
import coracle.client.generated.Model;
import coracle.client.generated.Query;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import org.jspecify.annotations.Nullable;
import org.springframework.cloud.client.DefaultServiceInstance;
import org.springframework.cloud.client.ServiceInstance;

/** The lookups behind both discovery clients. The first lookup of a service starts a local copy that stays current. */
final class ServiceDirectory implements AutoCloseable {
    private final Coracle coracle;
    private final Map<String, String[]> requiredTags;
    private final Map<String, CompletableFuture<Resolver>> resolvers = new ConcurrentHashMap<>();

    ServiceDirectory(Coracle coracle, Map<String, String[]> requiredTags) {
        this.requiredTags = requiredTags;
        this.coracle = coracle;
    }

    /** Cancelling the result does not affect other lookups. */
    CompletableFuture<List<ServiceInstance>> instances(String service) {
        var resolver = resolvers.computeIfAbsent(
                service,
                name -> coracle.service(name)
                        .tagged(requiredTags.getOrDefault(name, new String[0]))
                        .async()
                        .resolver());
        return resolver.thenApply(Resolver::instances)
                .whenComplete((instances, error) -> {
                    // The resolver did not start or has stopped, so the next lookup needs another.
                    if (error != null) {
                        resolvers.remove(service, resolver);
                    }
                })
                .thenApply(instances -> instances.stream()
                        .filter(instance -> instance.weight() > 0)
                        .map(instance -> convert(service, instance))
                        .toList());
    }

    CompletableFuture<List<String>> services() {
        return addServices(new ArrayList<>(), null);
    }

    /** Succeeds if the cluster has a leader and accepts the credentials. It needs no permission. */
    CompletableFuture<?> probe() {
        return coracle.async().api().sessionsList(new Query().limit(1));
    }

    private CompletableFuture<List<String>> addServices(List<String> names, @Nullable String cursor) {
        return coracle.async().api().servicesList(new Query().cursor(cursor)).thenCompose(response -> {
            var page = response.orElseThrow();
            page.items().forEach(service -> names.add(service.name()));
            return page.nextCursor() == null ? completedFuture(names) : addServices(names, page.nextCursor());
        });
    }

    private static ServiceInstance convert(String service, Model.Instance instance) {
        var metadata = new LinkedHashMap<>(instance.meta());
        metadata.put("weight", Long.toString(instance.weight()));
        if (instance.zone() != null) {
            metadata.put("zone", instance.zone());
        }
        if (instance.version() != null) {
            metadata.put("version", instance.version());
        }
        if (!instance.tags().isEmpty()) {
            metadata.putIfAbsent("tags", String.join(",", instance.tags()));
        }
        boolean isSecure = "https".equalsIgnoreCase(instance.scheme());
        int port = instance.port() != null ? instance.port().intValue() : isSecure ? 443 : 80;
        // Spring Cloud puts the host into URLs as it is.
        String address = instance.address();
        String host = address.contains(":") && !address.startsWith("[") ? "[" + address + "]" : address;
        return new DefaultServiceInstance(instance.id(), service, host, port, isSecure, metadata);
    }

    @Override
    public void close() {
        resolvers.values().forEach(resolver -> {
            resolver.cancel(true);
            resolver.thenAccept(Resolver::close);
        });
    }
}
