package coracle.spring.config;

import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.event.ApplicationContextInitializedEvent;
import org.springframework.boot.context.event.ApplicationEnvironmentPreparedEvent;
import org.springframework.boot.context.event.SpringApplicationEvent;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationListener;
import org.springframework.core.Ordered;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.PropertySource;

/** Sets up the refreshing of an application that has imports. */
final class ConfigStartup implements ApplicationListener<SpringApplicationEvent>, Ordered {
    private @Nullable ApplicationEnvironmentPreparedEvent prepared;
    private List<PropertySource<?>> processed = List.of();
    private @Nullable PostProcessors processors;

    /** After Spring has loaded and post-processed the environment, and before it configures logging. */
    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE + 11;
    }

    @Override
    public void onApplicationEvent(SpringApplicationEvent event) {
        if (event instanceof ApplicationEnvironmentPreparedEvent it) {
            prepared = it;
            processed = it.getEnvironment().getPropertySources().stream().toList();
            processors = null;
            find(it.getEnvironment(), null).ifPresent(ImportedEnvironment::rank);
        } else if (event instanceof ApplicationContextInitializedEvent it) {
            // By now, the environment also has the imports of a parent context.
            var context = it.getApplicationContext();
            find(context.getEnvironment(), context.getParent())
                    .ifPresent(environment -> ConfigWatcher.attach(context, environment));
        }
    }

    private Optional<ImportedEnvironment> find(
            ConfigurableEnvironment environment, @Nullable ApplicationContext parent) {
        if (prepared == null
                || environment.getPropertySources().stream()
                        .noneMatch(it -> it.getName().startsWith(ConfigImport.SCHEME))) {
            return Optional.empty();
        }
        if (processors == null) {
            processors = new PostProcessors(prepared, processed);
        }
        return Optional.of(new ImportedEnvironment(environment, processors, parent))
                .filter(it -> !it.sources().isEmpty());
    }
}
