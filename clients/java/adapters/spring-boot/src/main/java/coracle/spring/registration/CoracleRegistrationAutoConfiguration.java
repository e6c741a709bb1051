package coracle.spring.registration;

import static java.util.Objects.requireNonNullElse;
import static java.util.Objects.requireNonNullElseGet;
import static org.springframework.util.StringUtils.hasLength;

import coracle.client.Coracle;
import coracle.spring.ConditionalOnEnabled;
import coracle.spring.CoracleAutoConfiguration;
import coracle.spring.CoracleProperties;
import java.net.InetAddress;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.cloud.client.ConditionalOnDiscoveryEnabled;
import org.springframework.cloud.client.serviceregistry.RegistrationLifecycle;
import org.springframework.cloud.client.serviceregistry.ServiceRegistry;
import org.springframework.cloud.commons.util.InetUtils;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.Environment;

/** Creates the service registry, and registers the application in it. */
@AutoConfiguration(
        after = CoracleAutoConfiguration.class,
        beforeName = {
            "org.springframework.cloud.client.serviceregistry.AutoServiceRegistrationAutoConfiguration",
            "org.springframework.cloud.client.serviceregistry.ServiceRegistryAutoConfiguration"
        })
@ConditionalOnClass(ServiceRegistry.class)
@ConditionalOnBean(CoracleAutoConfiguration.class)
@ConditionalOnDiscoveryEnabled
@ConditionalOnEnabled("coracle.registration.enabled")
@ConditionalOnProperty(name = "spring.cloud.service-registry.enabled", matchIfMissing = true)
public final class CoracleRegistrationAutoConfiguration {
    private static final String AUTOMATIC = "spring.cloud.service-registry.auto-registration.enabled";

    CoracleRegistrationAutoConfiguration() {}

    @Bean
    @ConditionalOnMissingBean
    CoracleServiceRegistry coracleServiceRegistry(Coracle coracle, CoracleProperties properties) {
        var settings = properties.registration();
        return new CoracleServiceRegistry(coracle, settings.ttl(), settings.linger());
    }

    @Bean
    @ConditionalOnMissingBean
    @ConditionalOnProperty(name = AUTOMATIC, matchIfMissing = true)
    CoracleRegistration coracleRegistration(
            CoracleProperties properties, Environment environment, ObjectProvider<InetUtils> network) {
        var settings = properties.registration();
        var binder = Binder.get(environment);
        var instance = new CoracleRegistration(
                settings.id(),
                hasLength(settings.name()) ? settings.name() : environment.getProperty("spring.application.name", ""),
                hasLength(settings.address()) ? settings.address() : ownAddress(binder, network),
                requireNonNullElse(settings.port(), 0),
                requireNonNullElseGet(settings.secure(), () -> servesTls(binder)),
                settings.metadata());
        instance.setTags(settings.tags());
        return instance;
    }

    @Bean
    @ConditionalOnProperty(name = AUTOMATIC, matchIfMissing = true)
    CoracleAutoServiceRegistration coracleAutoServiceRegistration(
            ApplicationContext context,
            CoracleServiceRegistry registry,
            CoracleRegistration instance,
            ObjectProvider<RegistrationLifecycle<CoracleRegistration>> hooks) {
        return new CoracleAutoServiceRegistration(
                context, registry, instance, hooks.orderedStream().toList());
    }

    private static String ownAddress(Binder binder, ObjectProvider<InetUtils> network) {
        InetAddress address = binder.bind("server.address", InetAddress.class).orElse(null);
        if (address == null || address.isAnyLocalAddress()) {
            InetUtils interfaces = network.getIfAvailable();
            address = interfaces == null ? null : interfaces.findFirstNonLoopbackAddress();
        }
        if (address == null) {
            throw new IllegalStateException("cannot find this machine's address; set coracle.registration.address");
        }
        return address.getHostAddress();
    }

    /** Spring Boot enables TLS as soon as anything under server.ssl is set. */
    private static boolean servesTls(Binder binder) {
        return binder.bind("server.ssl.enabled", Boolean.class)
                .orElseGet(() -> binder.bind("server.ssl", Bindable.mapOf(String.class, Object.class))
                        .isBound());
    }
}
