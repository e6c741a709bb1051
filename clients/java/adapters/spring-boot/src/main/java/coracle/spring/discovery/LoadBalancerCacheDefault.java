package coracle.spring.discovery;

import java.util.Map;
import org.springframework.beans.factory.support.BeanDefinitionRegistry;
import org.springframework.context.annotation.ImportBeanDefinitionRegistrar;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.Environment;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.type.AnnotationMetadata;

/**
 * Turns off Spring Cloud LoadBalancer's cache, unless the application sets that property. The cache would send calls to
 * a stopped instance for up to 35 seconds, and saves nothing, because discovery already reads a local copy.
 *
 * <p>A registrar runs only if the importing configuration applies, after every {@code @PropertySource} is loaded, and
 * before the conditions of later auto-configurations are final.
 */
final class LoadBalancerCacheDefault implements ImportBeanDefinitionRegistrar {
    private static final String CACHE = "spring.cloud.loadbalancer.cache.enabled";

    private final ConfigurableEnvironment environment;

    LoadBalancerCacheDefault(Environment environment) {
        this.environment = (ConfigurableEnvironment) environment;
    }

    @Override
    public void registerBeanDefinitions(AnnotationMetadata importer, BeanDefinitionRegistry registry) {
        if (!environment.containsProperty(CACHE)) {
            environment.getPropertySources().addLast(new MapPropertySource("coracleDefaults", Map.of(CACHE, "false")));
        }
    }
}
