package coracle.spring.config;

import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.stream.IntStream;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.boot.context.properties.source.IterableConfigurationPropertySource;
import org.springframework.boot.env.RandomValuePropertySource;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MutablePropertySources;

/** The sources of an environment at one time, to find the properties whose effective values a change has altered. */
final class PropertySnapshot {
    private final ConfigurableEnvironment environment;

    PropertySnapshot(ConfigurableEnvironment current) {
        var sources = new MutablePropertySources(current.getPropertySources());
        // A random value would always seem to have changed.
        sources.remove(RandomValuePropertySource.RANDOM_PROPERTY_SOURCE_NAME);
        environment = ImportedEnvironment.over(sources);
    }

    Binder binder() {
        return Binder.get(environment);
    }

    /** Includes the properties that only refer to a changed one. */
    Set<ConfigurationPropertyName> changesSince(PropertySnapshot earlier) {
        var before = earlier.values();
        var after = values();
        var names = new HashSet<>(before.keySet());
        names.addAll(after.keySet());
        names.removeIf(name -> Objects.equals(before.get(name), after.get(name)));
        return names;
    }

    /** Replaces the placeholders, as far as that is possible. */
    String resolve(String text) {
        try {
            return environment.resolvePlaceholders(text);
        } catch (IllegalArgumentException circular) {
            return text;
        }
    }

    /** Names that differ only in case or dashes are equal, but are different keys in a map. */
    private static List<String> spelling(ConfigurationPropertyName name) {
        return IntStream.range(0, name.getNumberOfElements())
                .mapToObj(at -> name.getElement(at, ConfigurationPropertyName.Form.ORIGINAL))
                .toList();
    }

    private Map<ConfigurationPropertyName, String> values() {
        var values = new HashMap<ConfigurationPropertyName, String>();
        for (var source : ConfigurationPropertySources.get(environment)) {
            if (source instanceof IterableConfigurationPropertySource names) {
                names.forEach(it -> values.computeIfAbsent(it, name -> {
                    try {
                        var property = source.getConfigurationProperty(name);
                        return property == null ? null : spelling(name) + resolve(String.valueOf(property.getValue()));
                    } catch (RuntimeException unreadable) {
                        // A source that decrypts on demand. The value matters only if a bean reads it.
                        return unreadable.toString();
                    }
                }));
            }
        }
        return values;
    }
}
