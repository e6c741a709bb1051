package coracle.spring;

import static coracle.spring.Fixtures.starter;
import static org.assertj.core.api.Assertions.assertThat;

import coracle.client.Coracle;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import coracle.spring.integration.CoracleLockRegistry;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import net.javacrumbs.shedlock.core.LockProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.cloud.client.discovery.ReactiveDiscoveryClient;
import org.springframework.cloud.client.serviceregistry.ServiceRegistry;
import org.springframework.core.env.SystemEnvironmentPropertySource;
import org.springframework.integration.support.locks.DefaultLockRegistry;
import org.springframework.integration.support.locks.LockRegistry;

/** Tests which beans exist, and how settings are read. */
@ExtendWith(CoracleExtension.class)
class AutoConfigurationTest {
    private static final Map<Class<?>, String> LIBRARIES = Map.of(
            DiscoveryClient.class, "org.springframework.cloud",
            ReactiveDiscoveryClient.class, "org.springframework.cloud",
            ServiceRegistry.class, "org.springframework.cloud",
            LockRegistry.class, "org.springframework.integration",
            LockProvider.class, "net.javacrumbs.shedlock",
            HealthIndicator.class, "org.springframework.boot.health");

    @Test
    void eachPartNeedsOnlyItsOwnLibrary(TestServer server) {
        LIBRARIES.values().stream()
                .distinct()
                .forEach(missing -> starter(server)
                        .withClassLoader(new FilteredClassLoader(missing))
                        .run(context ->
                                LIBRARIES.forEach((type, library) -> assertThat(context.getBeanNamesForType(type))
                                        .as("%s without %s", type, missing)
                                        .hasSize(library.equals(missing) ? 0 : 1))));
    }

    @Test
    void canBeDisabled(TestServer server) {
        starter(server)
                .withPropertyValues("coracle.enabled=false", "coracle.url=")
                .run(context -> {
                    assertThat(context).doesNotHaveBean(Coracle.class);
                    LIBRARIES.keySet().forEach(type -> assertThat(context).doesNotHaveBean(type));
                });
        starter(server)
                .withPropertyValues("spring.cloud.discovery.enabled=false", "management.health.coracle.enabled=false")
                .run(context -> assertThat(context)
                        .doesNotHaveBean(DiscoveryClient.class)
                        .doesNotHaveBean(ServiceRegistry.class)
                        .doesNotHaveBean(HealthIndicator.class)
                        .hasSingleBean(LockProvider.class));
    }

    @Test
    void prefersTheApplicationsBeans(TestServer server) {
        starter(server)
                .withPropertyValues("coracle.url=")
                .withBean("own", Coracle.class, server::newClient)
                .withBean(DefaultLockRegistry.class)
                .run(context -> assertThat(context)
                        .hasSingleBean(Coracle.class)
                        .hasSingleBean(LockRegistry.class)
                        .hasSingleBean(LockProvider.class));
    }

    @Test
    void readsTheVariablesOfTheCommandLine(TestServer server) {
        Map<String, Object> variables = Map.of(
                "CORACLE_TIMEOUT", "1500ms", "CORACLE_TOKEN", "", "CORACLE_TOKEN_FILE", "a.token", "CORACLE_BIN", "x");
        starter(server)
                .withInitializer(context -> context.getEnvironment()
                        .getPropertySources()
                        .replace(
                                "systemEnvironment",
                                new SystemEnvironmentPropertySource("systemEnvironment", variables)))
                .run(context -> {
                    var properties = context.getBean(CoracleProperties.class);
                    assertThat(properties.timeout()).isEqualTo(Duration.ofMillis(1500));
                    assertThat(properties.tokenFile()).isEqualTo("a.token");
                });
    }

    @Test
    void passesTheTlsFilesOnAndPrintsNoSecret(TestServer server) {
        starter(server)
                .withPropertyValues("coracle.url=" + server.url().replace("http:", "https:"))
                .withPropertyValues(
                        "coracle.cacert=ca.pem", "coracle.cert=me.pem", "coracle.key=me.key", "coracle.token=hunter2")
                .run(context -> assertThat(
                                context.getBean(Coracle.class) + " " + context.getBean(CoracleProperties.class))
                        .containsSubsequence("ca.pem", "me.pem", "me.key")
                        .doesNotContain("hunter2"));
    }

    @Test
    void appliesTheLockSettings(TestServer server, Coracle coracle) {
        starter(server)
                .withPropertyValues("spring.application.name=shop", "coracle.locks.prefix=a.", "coracle.locks.ttl=1h")
                .run(context -> {
                    var lock = context.getBean(CoracleLockRegistry.class).obtain("deploy");
                    lock.lock();
                    assertThat(Fixtures.holders(coracle, "a.deploy").get(0).owner())
                            .startsWith("shop@");
                    assertThat(lock.claim().validFor()).isGreaterThan(Duration.ofMinutes(1));
                });
        assertThat(Fixtures.holders(coracle, "a.deploy")).isEmpty();
    }

    @Test
    void namesAnInvalidSetting(TestServer server) {
        Map.of(
                        "coracle.url=", "coracle.url is not set",
                        "coracle.url=ftp://127.0.0.1", "coracle.url: ",
                        "coracle.timeout=0", "coracle.timeout: ",
                        "coracle.health-timeout=0", "coracle.health-timeout must be positive",
                        "coracle.tokn=secret", "[coracle.tokn]",
                        "coracle.user=ann", "coracle.password-file",
                        "coracle.password=secret", "set coracle.user too",
                        "coracle.key=key.pem", "set coracle.cert too",
                        "coracle.locks.shutdown-timeout=-1", "coracle.locks.shutdown-timeout must not be negative",
                        "coracle.locks.ttl=10ms", "coracle.locks.ttl must be 1s to 24h")
                .forEach((setting, message) -> starter(server)
                        .withPropertyValues(setting)
                        .run(context -> assertThat(context).getFailure().hasStackTraceContaining(message)));
    }

    @Test
    void readsEverySpellingOfABoolean(TestServer server) {
        starter(server)
                .withPropertyValues("coracle.enabled=off")
                .run(context -> assertThat(context).doesNotHaveBean(Coracle.class));
        starter(server)
                .withPropertyValues("coracle.enabled=on")
                .run(context -> assertThat(context).hasSingleBean(Coracle.class));
        starter(server)
                .withPropertyValues("coracle.enabled=maybe")
                .run(context -> assertThat(context).getFailure().hasStackTraceContaining("coracle.enabled"));
    }

    @Test
    void rejectsAPasswordFileWithoutAUser(TestServer server) {
        starter(server)
                .withPropertyValues("coracle.password-file=secret")
                .run(context -> assertThat(context)
                        .getFailure()
                        .hasStackTraceContaining("coracle.password-file is set, so set coracle.user too"));
    }

    @Test
    void rejectsTlsFilesWithAPlaintextUrl(TestServer server) {
        String secure = server.url().replace("http:", "https:");
        for (String url : List.of(server.url(), server.url().replace("http://", ""), secure + "," + server.url())) {
            for (String file : List.of("coracle.cacert", "coracle.cert")) {
                starter(server)
                        .withPropertyValues("coracle.url=" + url, file + "=a.pem")
                        .run(context -> assertThat(context)
                                .getFailure()
                                .hasStackTraceContaining(file + " is set, so each URL in coracle.url must start"));
            }
        }
    }
}
