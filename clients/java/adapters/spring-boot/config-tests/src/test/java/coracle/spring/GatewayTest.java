package coracle.spring;

import static coracle.spring.Applications.eventually;
import static coracle.spring.Applications.importing;
import static coracle.spring.Applications.sameAsRestart;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import com.sun.net.httpserver.HttpServer;
import coracle.client.Coracle;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.cloud.context.refresh.ContextRefresher;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.http.client.ReactorResourceFactory;

/** Tests that Spring Cloud Gateway has the same routes after a refresh as after a restart. */
@ExtendWith(CoracleExtension.class)
class GatewayTest {
    private static final String GATEWAY = "spring.cloud.gateway.server.webflux";
    private static final List<String> DEFAULT_ROUTES = List.of("orders /1", "billing /1", "404", "404");

    private final HttpClient http = HttpClient.newHttpClient();
    private final List<HttpServer> services = new ArrayList<>();

    /** A gateway without routes of its own. */
    @EnableAutoConfiguration
    static class Gateway {
        /** Closing one gateway would otherwise stop the threads of the other. */
        @Bean
        ReactorResourceFactory ownThreads() {
            var resources = new ReactorResourceFactory();
            resources.setUseGlobalResources(false);
            return resources;
        }
    }

    @AfterEach
    void stopServices() {
        services.forEach(it -> it.stop(0));
    }

    /** The service responds with its name and the path that it got. */
    private void startService(Coracle coracle, String name) throws IOException {
        var service = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        services.add(service);
        service.createContext("/", exchange -> {
            exchange.sendResponseHeaders(200, 0);
            exchange.getResponseBody().write((name + " " + exchange.getRequestURI()).getBytes(UTF_8));
            exchange.close();
        });
        service.start();
        var instance = new Requests.Registration()
                .address("127.0.0.1")
                .port(service.getAddress().getPort());
        coracle.api().servicesInstancesPut(name, "one", instance);
    }

    private List<String> responses(ConfigurableApplicationContext gateway) {
        String base = gateway.getEnvironment().resolvePlaceholders("http://127.0.0.1:${local.server.port}");
        return Stream.of("/orders/1", "/billing/1", "/pay/1", "/api/orders")
                .map(path -> HttpRequest.newBuilder(URI.create(base + path)).build())
                .map(request -> http.sendAsync(request, HttpResponse.BodyHandlers.ofString())
                        .join())
                .map(response -> response.statusCode() == 200 ? response.body() : "" + response.statusCode())
                .toList();
    }

    @Test
    void hasTheRoutesOfARestart(TestServer server, Coracle coracle) throws IOException {
        startService(coracle, "orders");
        startService(coracle, "billing");
        Supplier<ConfigurableApplicationContext> start = () -> importing(Gateway.class, server)
                .web(WebApplicationType.REACTIVE)
                .properties(GATEWAY + ".discovery.locator.enabled=true", "coracle.registration.enabled=false")
                .run(
                        "--server.address=127.0.0.1",
                        "--server.port=0",
                        "--server.shutdown=immediate",
                        "--spring.profiles.active=prod");
        try (var gateway = start.get()) {
            Supplier<List<String>> refreshed = () -> sameAsRestart(coracle, gateway, start, this::responses);
            coracle.kv().put("shop/unrelated", "1");
            assertThat(refreshed.get()).isEqualTo(DEFAULT_ROUTES);

            coracle.kv().put("shop/application-prod.yml", GATEWAY + """
                    :
                      discovery.locator.include-expression: serviceId == 'orders'
                      routes: [{id: pay, uri: 'lb://billing', predicates: [Path=/pay/**]}]
                    """);
            assertThat(refreshed.get()).containsExactly("orders /1", "404", "billing /pay/1", "404");

            coracle.kv().put("shop/application-prod.yml", GATEWAY + """
                    :
                      discovery.locator.predicates: [{name: Path, args.pattern: "'/api/' + serviceId"}]
                      default-filters: [PrefixPath=/v2]
                    """);
            assertThat(refreshed.get())
                    .startsWith("404", "404", "404")
                    .last()
                    .asString()
                    .startsWith("orders /v2");

            coracle.kv().delete("shop/application-prod.yml");
            assertThat(refreshed.get()).isEqualTo(DEFAULT_ROUTES);

            // This is what the refresh endpoint calls.
            gateway.getBean(ContextRefresher.class).refresh();
            assertThat(refreshed.get()).isEqualTo(DEFAULT_ROUTES);
            startService(coracle, "pay");
            eventually(
                    () -> assertThat(responses(gateway)).containsExactly("orders /1", "billing /1", "pay /1", "404"));
        }
    }
}
