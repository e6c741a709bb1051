package coracle.spring.config;

import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.logging.LogLevel;
import org.springframework.boot.logging.LoggingSystem;

/** Restores a logger whose {@code logging.level} is removed, because Spring Cloud applies only the levels that are set. */
final class RemovedLogLevels {
    /** It lacks the loggers whose level was set at startup. Those inherit their parent's. */
    private final Map<String, @Nullable LogLevel> original = new HashMap<>();

    /** Must run before Spring Cloud applies the new levels. */
    void update(LoggingSystem system, PropertySnapshot before, PropertySnapshot after) {
        var old = loggers(before);
        var current = loggers(after);
        for (String name : current) {
            if (!old.contains(name)) {
                var logger = system.getLoggerConfiguration(isRoot(name) ? LoggingSystem.ROOT_LOGGER_NAME : name);
                original.put(name, logger == null ? null : logger.getConfiguredLevel());
            }
        }
        for (String name : old) {
            if (!current.contains(name)) {
                var level = original.getOrDefault(name, isRoot(name) ? LogLevel.INFO : null);
                system.setLogLevel(isRoot(name) ? null : name, level);
            }
        }
    }

    private static boolean isRoot(String name) {
        return name.equalsIgnoreCase(LoggingSystem.ROOT_LOGGER_NAME);
    }

    private static Set<String> loggers(PropertySnapshot properties) {
        return properties
                .binder()
                .bind("logging.level", Bindable.mapOf(String.class, String.class))
                .orElseGet(Map::of)
                .keySet();
    }
}
