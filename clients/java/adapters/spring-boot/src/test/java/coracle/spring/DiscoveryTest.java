package coracle.spring;

import static coracle.spring.Fixtures.eventually;
import static coracle.spring.Fixtures.starter;
import static org.assertj.core.api.Assertions.assertThat;

import coracle.client.Coracle;
import coracle.client.generated.Query;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.cloud.client.discovery.ReactiveDiscoveryClient;
import org.springframework.cloud.client.discovery.event.HeartbeatEvent;

/** Tests both discovery clients with instances that another client has registered. Nothing connects to them. */
@ExtendWith(CoracleExtension.class)
class DiscoveryTest {
    private static Requests.Registration at(int port) {
        return new Requests.Registration().address("127.0.0.1").port(port);
    }

    private static void put(Coracle coracle, String id, Requests.Registration instance) {
        coracle.api().servicesInstancesPut("web", id, instance);
    }

    @Test
    void followsTheHealthyInstancesAndOutlastsAnOutage(TestServer server, Coracle coracle) {
        starter(server).run(context -> {
            var blocking = context.getBean(DiscoveryClient.class);
            var reactive = context.getBean(ReactiveDiscoveryClient.class)
                    .getInstances("web")
                    .map(ServiceInstance::getInstanceId)
                    .collectList();
            assertThat(reactive.block()).isEmpty();
            put(coracle, "sick", at(1).status("critical"));
            put(coracle, "idle", at(2).weight(0));
            put(coracle, "old", at(3));
            eventually(() -> assertThat(reactive.block()).containsExactly("old"));
            put(coracle, "new", at(4));
            coracle.api().servicesInstancesDelete("web", "old");
            eventually(() -> assertThat(reactive.block()).containsExactly("new"));
            server.close();
            assertThat(blocking.getInstances("web"))
                    .extracting(ServiceInstance::getPort)
                    .containsExactly(4);
        });
    }

    @Test
    void selectsByTag(TestServer server, Coracle coracle) {
        put(coracle, "one", at(1).tags(List.of("blue")));
        put(coracle, "both", at(2).tags(List.of("blue", "eu")));
        starter(server)
                .withPropertyValues("coracle.discovery.tags.web[0]=blue", "coracle.discovery.tags.web[1]=eu")
                .run(context -> assertThat(
                                context.getBean(DiscoveryClient.class).getInstances("web"))
                        .extracting(it -> it.getMetadata().get("tags"))
                        .containsExactly("blue,eu"));
    }

    @Test
    void announcesThatAServiceHasBecomeHealthy(TestServer server, Coracle coracle) {
        coracle.api().servicesInstancesPut("earlier", "one", at(1));
        starter(server).run(context -> {
            var counts = new CopyOnWriteArrayList<Integer>();
            context.addApplicationListener(event -> {
                if (event instanceof HeartbeatEvent) {
                    counts.add(context.getBean(DiscoveryClient.class)
                            .getInstances("web")
                            .size());
                }
            });
            put(coracle, "one", at(1).status("starting"));
            eventually(() -> assertThat(counts).contains(0));
            put(coracle, "one", at(1).status("passing"));
            eventually(() -> assertThat(counts).contains(1));
        });
    }

    @Test
    void translatesAnInstance(TestServer server, Coracle coracle) {
        var instance = new Requests.Registration().address("::1").scheme("https");
        put(coracle, "one", instance.zone("east").version("2").weight(7).meta(Map.of("Größe", "a b")));
        starter(server).run(context -> {
            var found =
                    context.getBean(DiscoveryClient.class).getInstances("web").get(0);
            assertThat(found.getServiceId()).isEqualTo("web");
            assertThat(found.getUri()).hasToString("https://[::1]:443");
            assertThat(found.getMetadata())
                    .isEqualTo(Map.of("zone", "east", "version", "2", "weight", "7", "Größe", "a b"));
        });
    }

    @Test
    void listsServicesBeyondOnePage(TestServer server, Coracle coracle) {
        List<String> names = IntStream.range(0, 1001).mapToObj(n -> "s" + n).toList();
        for (int first = 0; first < names.size(); first += 13) {
            names.subList(first, first + 13).stream()
                    .map(name -> coracle.async().api().servicesInstancesPut(name, "one", at(1)))
                    .toList()
                    .forEach(registered -> registered.join());
        }
        assertThat(coracle.api().servicesList(new Query()).orElseThrow().nextCursor())
                .isNotNull();
        starter(server).run(context -> {
            assertThat(context.getBean(DiscoveryClient.class).getServices()).hasSameElementsAs(names);
            assertThat(context.getBean(ReactiveDiscoveryClient.class)
                            .getServices()
                            .count()
                            .block())
                    .isEqualTo(names.size());
        });
    }
}
