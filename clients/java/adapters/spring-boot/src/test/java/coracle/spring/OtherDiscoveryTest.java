package coracle.spring;

import static coracle.spring.Fixtures.starter;
import static org.assertj.core.api.Assertions.assertThat;

import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import coracle.spring.discovery.CoracleDiscoveryClient;
import coracle.spring.registration.CoracleServiceRegistry;
import net.javacrumbs.shedlock.core.LockProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.cloud.client.serviceregistry.AutoServiceRegistration;
import org.springframework.cloud.client.serviceregistry.AutoServiceRegistrationAutoConfiguration;
import org.springframework.cloud.loadbalancer.cache.LoadBalancerCacheManager;
import org.springframework.context.annotation.PropertySource;

/** Tests that an application can keep another system for discovery and registration. */
@ExtendWith(CoracleExtension.class)
class OtherDiscoveryTest {
    private static final String CACHE = "spring.cloud.loadbalancer.cache.enabled";

    /** An application without settings of its own. */
    @EnableAutoConfiguration
    static class Plain {}

    /** An application with a setting that Spring reads only while it parses the configuration classes. */
    @EnableAutoConfiguration
    @PropertySource("classpath:cache-enabled.properties")
    static class WithPropertySource {}

    @Test
    void registrationCanBeLeftToAnotherSystem(TestServer server) {
        starter(server)
                .withConfiguration(AutoConfigurations.of(AutoServiceRegistrationAutoConfiguration.class))
                .withBean("other", AutoServiceRegistration.class, () -> new AutoServiceRegistration() {})
                .withPropertyValues("coracle.registration.enabled=false")
                .run(context -> assertThat(context)
                        .hasSingleBean(AutoServiceRegistration.class)
                        .doesNotHaveBean(CoracleServiceRegistry.class)
                        .hasSingleBean(CoracleDiscoveryClient.class)
                        .hasSingleBean(LockProvider.class));
    }

    @Test
    void discoveryCanBeLeftToAnotherSystem(TestServer server) {
        starter(server)
                .withPropertyValues("coracle.discovery.enabled=off")
                .run(context -> assertThat(context)
                        .doesNotHaveBean(CoracleDiscoveryClient.class)
                        .hasSingleBean(CoracleServiceRegistry.class)
                        .hasSingleBean(LockProvider.class));
    }

    private static void assertCache(boolean isExpected, TestServer server, Class<?> application, String... settings) {
        try (var context = new SpringApplicationBuilder(application)
                .web(WebApplicationType.NONE)
                .properties("coracle.url=" + server.url(), "server.address=127.0.0.1", "spring.main.banner-mode=off")
                .properties(settings)
                .run()) {
            assertThat(context.getEnvironment().getProperty(CACHE, Boolean.class, true))
                    .isEqualTo(isExpected);
            assertThat(context.getBeanNamesForType(LoadBalancerCacheManager.class))
                    .hasSize(isExpected ? 1 : 0);
        }
    }

    @Test
    void theLoadBalancersCacheIsOffOnlyWithCoraclesDiscovery(TestServer server) {
        assertCache(false, server, Plain.class);
        assertCache(true, server, Plain.class, "spring.cloud.discovery.enabled=false");
        assertCache(true, server, Plain.class, "coracle.discovery.enabled=false");
        assertCache(true, server, Plain.class, "coracle.enabled=off");
    }

    @Test
    void theApplicationCanKeepTheLoadBalancersCache(TestServer server) {
        assertCache(true, server, Plain.class, CACHE + "=true");
        assertCache(true, server, WithPropertySource.class);
    }
}
