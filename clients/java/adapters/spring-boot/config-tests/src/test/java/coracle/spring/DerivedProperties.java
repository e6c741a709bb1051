package coracle.spring;

import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.boot.SpringApplication;
import org.springframework.cloud.bootstrap.encrypt.DecryptEnvironmentPostProcessor;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MapPropertySource;

/** An application's own post-processor. The superclass only supplies the interface, which Spring Boot 4 has moved. */
public class DerivedProperties extends DecryptEnvironmentPostProcessor {
    private static final Set<SpringApplication> SEEN = ConcurrentHashMap.newKeySet();

    static volatile boolean isDown;

    @Override
    public void postProcessEnvironment(ConfigurableEnvironment environment, SpringApplication application) {
        String host = environment.getProperty("derive.from");
        if (host != null) {
            environment.getPropertySources().addFirst(new MapPropertySource("derived", Map.of("url", "db://" + host)));
        }
        String repetition = environment.getProperty("derive.once");
        if (repetition != null && SEEN.add(application)) {
            environment.getPropertySources().addLast(new MapPropertySource("once", Map.of("once", "kept")));
        } else if ("throw".equals(repetition) || isDown) {
            throw new IllegalStateException("cannot derive");
        }
    }
}
