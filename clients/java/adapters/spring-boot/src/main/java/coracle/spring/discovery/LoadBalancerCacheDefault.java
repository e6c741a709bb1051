package coracle.spring.discovery;

import java.util.Map;
import org.springframework.boot.EnvironmentPostProcessor;
import org.springframework.boot.SpringApplication;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MapPropertySource;

/**
 * Turns off Spring Cloud LoadBalancer's cache, unless the application sets that property. The cache would send calls to
 * a stopped instance for up to 35 seconds, and saves nothing, because discovery already reads a local copy.
 */
final class LoadBalancerCacheDefault implements EnvironmentPostProcessor {
    private static final String CACHE = "spring.cloud.loadbalancer.cache.enabled";

    @Override
    public void postProcessEnvironment(ConfigurableEnvironment environment, SpringApplication application) {
        if (!"false".equalsIgnoreCase(environment.getProperty("coracle.enabled"))
                && !environment.containsProperty(CACHE)) {
            environment.getPropertySources().addLast(new MapPropertySource("coracleDefaults", Map.of(CACHE, "false")));
        }
    }
}
