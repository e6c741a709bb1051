package coracle.spring.discovery;

import coracle.client.errors.Effect;
import coracle.client.errors.InterruptedCallException;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.discovery.DiscoveryClient;

/** Returns the healthy instances of a service. Only its first lookup sends a request, so later ones outlast an outage. */
public final class CoracleDiscoveryClient implements DiscoveryClient {
    private final ServiceDirectory directory;

    CoracleDiscoveryClient(ServiceDirectory directory) {
        this.directory = directory;
    }

    @Override
    public String description() {
        return "Coracle discovery client";
    }

    @Override
    public List<ServiceInstance> getInstances(String serviceId) {
        return await(directory.instances(serviceId));
    }

    @Override
    public List<String> getServices() {
        return await(directory.services());
    }

    @Override
    public void probe() {
        await(directory.probe());
    }

    private static <T> T await(CompletableFuture<T> lookup) {
        try {
            return lookup.get();
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
            throw new InterruptedCallException(Effect.NONE);
        } catch (ExecutionException failure) {
            throw failure.getCause() instanceof RuntimeException cause ? cause : new IllegalStateException(failure);
        }
    }
}
