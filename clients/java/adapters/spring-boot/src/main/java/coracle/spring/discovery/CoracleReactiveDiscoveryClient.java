package coracle.spring.discovery;

import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.discovery.ReactiveDiscoveryClient;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Mono;

/** Like {@link CoracleDiscoveryClient}, without blocking. Each subscription sees the current instances. */
public final class CoracleReactiveDiscoveryClient implements ReactiveDiscoveryClient {
    private final ServiceDirectory directory;

    CoracleReactiveDiscoveryClient(ServiceDirectory directory) {
        this.directory = directory;
    }

    @Override
    public String description() {
        return "Coracle reactive discovery client";
    }

    @Override
    public Flux<ServiceInstance> getInstances(String serviceId) {
        return Mono.fromFuture(() -> directory.instances(serviceId)).flatMapIterable(instances -> instances);
    }

    @Override
    public Flux<String> getServices() {
        return Mono.fromFuture(directory::services).flatMapIterable(names -> names);
    }

    @Override
    public Mono<Void> reactiveProbe() {
        return Mono.fromFuture(directory::probe).then();
    }
}
