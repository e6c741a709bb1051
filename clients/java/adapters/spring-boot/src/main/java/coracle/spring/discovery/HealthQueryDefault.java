package coracle.spring.discovery;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.beans.factory.support.BeanDefinitionRegistry;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.cloud.client.discovery.health.DiscoveryClientHealthIndicatorProperties;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.ImportBeanDefinitionRegistrar;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.Environment;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.type.AnnotationMetadata;

/**
 * Lets Spring Cloud's health indicator list the services only while the application is known to have that permission,
 * unless the application sets the property. Otherwise the indicator probes the cluster.
 */
final class HealthQueryDefault implements ImportBeanDefinitionRegistrar {
    private static final String SOURCE = "coracleHealthDefaults";
    private static final String LISTS = "spring.cloud.discovery.client.health-indicator.use-services-query";

    private final ConfigurableEnvironment environment;

    HealthQueryDefault(Environment environment) {
        this.environment = (ConfigurableEnvironment) environment;
    }

    @Override
    public void registerBeanDefinitions(AnnotationMetadata importer, BeanDefinitionRegistry registry) {
        if (!environment.containsProperty(LISTS)) {
            var properties = new ConcurrentHashMap<String, Object>(Map.of(LISTS, false));
            environment.getPropertySources().addLast(new MapPropertySource(SOURCE, properties));
        }
    }

    /** Changes the property as well as its bean, which a refresh binds again. */
    static void set(ApplicationContext context, boolean mayList) {
        var environment = (ConfigurableEnvironment) context.getEnvironment();
        if (environment.getPropertySources().get(SOURCE) instanceof MapPropertySource defaults
                && !Boolean.valueOf(mayList).equals(defaults.getSource().put(LISTS, mayList))) {
            boolean lists = Binder.get(environment).bind(LISTS, Boolean.class).orElseGet(() -> mayList);
            context.getBeanProvider(DiscoveryClientHealthIndicatorProperties.class)
                    .ifUnique(it -> it.setUseServicesQuery(lists));
        }
    }
}
