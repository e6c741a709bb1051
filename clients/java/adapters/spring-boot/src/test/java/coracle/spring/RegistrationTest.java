package coracle.spring;

import static coracle.spring.Fixtures.eventually;
import static coracle.spring.Fixtures.starter;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import coracle.client.Coracle;
import coracle.client.generated.Model;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import coracle.spring.registration.CoracleRegistration;
import coracle.spring.registration.CoracleServiceRegistry;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.availability.AvailabilityChangeEvent;
import org.springframework.boot.availability.ReadinessState;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.cloud.client.serviceregistry.RegistrationLifecycle;
import org.springframework.context.annotation.Bean;

/** Tests when and as what an application is registered. */
@ExtendWith(CoracleExtension.class)
class RegistrationTest {
    /** A web application that records what callers would see at each step of its life. */
    @EnableAutoConfiguration
    static class Shop implements RegistrationLifecycle<CoracleRegistration> {
        private final List<String> steps = new ArrayList<>();
        private final Coracle coracle;

        Shop(Coracle coracle) {
            this.coracle = coracle;
        }

        @Bean
        ApplicationRunner warmUp(CoracleRegistration instance) {
            return arguments -> record("warming up", instance);
        }

        private void record(String step, CoracleRegistration instance) {
            steps.add(step + ": " + (responds(instance.getUri()) ? "open " : "closed ") + statuses(coracle));
        }

        @Override
        public void postProcessBeforeStartRegister(CoracleRegistration instance) {
            record("before registering", instance);
        }

        @Override
        public void postProcessAfterStartRegister(CoracleRegistration instance) {}

        @Override
        public void postProcessBeforeStopRegister(CoracleRegistration instance) {}

        @Override
        public void postProcessAfterStopRegister(CoracleRegistration instance) {
            record("after deregistering", instance);
        }
    }

    /** Adds Actuator. */
    @EnableAutoConfiguration
    static class Actuated {}

    private static boolean responds(URI uri) {
        try {
            var request = HttpRequest.newBuilder(uri).build();
            var response = HttpClient.newHttpClient().send(request, HttpResponse.BodyHandlers.discarding());
            return response.statusCode() == 404;
        } catch (IOException | InterruptedException error) {
            return false;
        }
    }

    private static List<String> statuses(Coracle coracle) {
        return coracle.service("shop").instances().stream()
                .map(Model.Instance::status)
                .toList();
    }

    private static ApplicationContextRunner withoutWebServer(TestServer server) {
        return starter(server)
                .withPropertyValues(
                        "spring.application.name=shop",
                        "coracle.registration.port=9000",
                        "coracle.registration.linger=0");
    }

    @Test
    void isRegisteredOnlyWhileThePortIsOpenAndPickedOnlyWhileReady(TestServer server, Coracle coracle) {
        List<String> steps;
        try (var context = new SpringApplicationBuilder(Shop.class)
                .properties("spring.application.name=shop", "spring.main.banner-mode=off")
                .run("--coracle.url=" + server.url(), "--server.address=127.0.0.1", "--server.port=0")) {
            steps = context.getBean(Shop.class).steps;
            eventually(() -> assertThat(statuses(coracle)).containsExactly("passing"));
            AvailabilityChangeEvent.publish(context, ReadinessState.REFUSING_TRAFFIC);
            eventually(() -> assertThat(statuses(coracle)).containsExactly("critical"));
            AvailabilityChangeEvent.publish(context, ReadinessState.ACCEPTING_TRAFFIC);
            eventually(() -> assertThat(statuses(coracle)).containsExactly("passing"));
        }
        assertThat(steps)
                .containsExactly(
                        "before registering: open []", "warming up: open [starting]", "after deregistering: open []");
    }

    @Test
    void staysDisabledAfterAStartThatNeverBecameReady(TestServer server, Coracle coracle) {
        var application = withoutWebServer(server).withPropertyValues("coracle.registration.id=a");
        application.run(context -> coracle.api().servicesInstancesDisable("shop", "a"));

        application.run(context -> assertThat(statuses(coracle)).containsExactly("maintenance"));
    }

    @Test
    void followsTheReadinessGroupExceptDuringMaintenance(TestServer server, Coracle coracle) {
        var health = new AtomicReference<>(Health.down().build());
        var checks = new AtomicInteger();
        withoutWebServer(server)
                .withUserConfiguration(Actuated.class)
                .withPropertyValues("management.endpoint.health.group.readiness.include=db,coracle")
                .withBean("coracleHealthIndicator", HealthIndicator.class, () -> Health.down()::build)
                .withBean("outside", HealthIndicator.class, () -> Health.down()::build)
                .withBean("db", HealthIndicator.class, () -> () -> {
                    checks.incrementAndGet();
                    return health.get();
                })
                .run(context -> {
                    AvailabilityChangeEvent.publish(context, ReadinessState.ACCEPTING_TRAFFIC);
                    eventually(() -> assertThat(statuses(coracle)).containsExactly("critical"));
                    assertThat(coracle.service("shop").instances().get(0).note())
                            .isEqualTo("db is DOWN");
                    health.set(Health.up().build());
                    eventually(() -> assertThat(statuses(coracle)).containsExactly("passing"));
                    context.getBean(CoracleServiceRegistry.class)
                            .setStatus(context.getBean(CoracleRegistration.class), "OUT_OF_SERVICE");
                    eventually(() -> assertThat(statuses(coracle)).containsExactly("maintenance"));
                    health.set(Health.down().build());
                    checks.set(0);
                    eventually(() -> assertThat(checks).hasValueGreaterThan(1));
                    assertThat(statuses(coracle)).containsExactly("maintenance");
                });
    }

    @Test
    @Timeout(value = 120, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
    void stopsInAnOutageWithoutWaitingForTheTimeout(TestServer server, Coracle coracle) {
        withoutWebServer(server).withPropertyValues("coracle.timeout=1h").run(context -> {
            assertThat(statuses(coracle)).hasSize(1);
            server.close();
        });
    }

    @Test
    void registersItsSettings(TestServer server, Coracle coracle) {
        withoutWebServer(server)
                .withPropertyValues(
                        "server.ssl.bundle=web",
                        "coracle.registration.ttl=40",
                        "coracle.registration.tags=blue,grpc",
                        "coracle.registration.metadata.zone=east",
                        "coracle.registration.metadata.weight=7",
                        "coracle.registration.metadata.Team=Zoë")
                .run(context -> {
                    var found = coracle.service("shop").instances().get(0);
                    assertThat(List.of(found.id(), found.address(), found.scheme(), found.zone()))
                            .containsExactly("127.0.0.1:9000", "127.0.0.1", "https", "east");
                    assertThat(List.of(found.port(), found.weight(), found.ttl().toSeconds()))
                            .containsExactly(9000L, 7L, 40L);
                    assertThat(found.tags()).containsExactly("blue", "grpc");
                    assertThat(found.meta()).isEqualTo(Map.of("Team", "Zoë"));
                });
        assertThat(statuses(coracle)).isEmpty();
    }

    @Test
    void setsAndReadsTheStatus(TestServer server, Coracle coracle) {
        withoutWebServer(server).run(context -> {
            var registry = context.getBean(CoracleServiceRegistry.class);
            var instance = context.getBean(CoracleRegistration.class);
            for (String status : List.of("UP", "DOWN", "OUT_OF_SERVICE")) {
                registry.setStatus(instance, status);
                eventually(
                        () -> assertThat(registry.<String>getStatus(instance)).isEqualTo(status));
            }
            assertThat(statuses(coracle)).containsExactly("maintenance");
            assertThatThrownBy(() -> registry.setStatus(instance, "SLEEPY")).hasMessageContaining("SLEEPY");
            registry.deregister(instance);
            assertThat(registry.<String>getStatus(instance)).isEqualTo("UNKNOWN");
            assertThatThrownBy(() -> registry.setStatus(instance, "UP")).isInstanceOf(IllegalStateException.class);
        });
    }

    @Test
    void registersByHandWithoutAutoRegistration(TestServer server, Coracle coracle) {
        withoutWebServer(server)
                .withPropertyValues("spring.cloud.service-registry.auto-registration.enabled=false")
                .run(context -> {
                    assertThat(statuses(coracle)).isEmpty();
                    var registry = context.getBean(CoracleServiceRegistry.class);
                    registry.register(new CoracleRegistration("a", "shop", "127.0.0.1", 1, false, Map.of()));
                    registry.register(new CoracleRegistration("a", "shop", "127.0.0.1", 2, false, Map.of()));
                    assertThat(coracle.service("shop").instances())
                            .extracting(Model.Instance::port)
                            .containsExactly(2L);
                    registry.close();
                    assertThat(statuses(coracle)).isEmpty();
                });
    }

    @Test
    void namesTheSettingThatPreventsRegistering(TestServer server) {
        Map.of(
                        "spring.application.name=", "set spring.application.name",
                        "coracle.registration.metadata.weight=heavy", "weight must be 0 to 1000, but is heavy")
                .forEach((setting, message) -> withoutWebServer(server)
                        .withPropertyValues(setting)
                        .run(context -> assertThat(context).getFailure().hasStackTraceContaining(message)));
    }
}
