package coracle.spring.config;

import java.util.Collection;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.properties.ConfigurationPropertiesBindHandlerAdvisor;
import org.springframework.boot.context.properties.bind.AbstractBindHandler;
import org.springframework.boot.context.properties.bind.BindContext;
import org.springframework.boot.context.properties.bind.BindHandler;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertySource;
import org.springframework.boot.context.properties.source.ConfigurationPropertyState;
import org.springframework.core.CollectionFactory;

/**
 * Remembers the value that each property of a bean had before Spring first bound it. A new instance of the class would
 * lack the defaults that a {@code @Bean} method sets.
 */
final class BeanDefaults implements ConfigurationPropertiesBindHandlerAdvisor {
    /** It names the class, because Spring Cloud also binds temporary instances. */
    private record Key(Class<?> type, ConfigurationPropertyName name) {}

    private final Set<Class<?>> types = ConcurrentHashMap.newKeySet();
    private final Map<Key, Optional<Object>> values = new ConcurrentHashMap<>();

    @Override
    public BindHandler apply(BindHandler parent) {
        return new AbstractBindHandler(parent) {
            private @Nullable Class<?> type;

            @Override
            public <T> @Nullable Bindable<T> onStart(
                    ConfigurationPropertyName name, Bindable<T> target, BindContext context) {
                var value = target.getValue();
                if (value != null && context.getDepth() == 0) {
                    type = value.get().getClass();
                    types.add(type);
                } else if (value != null && type != null && isSet(context.getSources(), name)) {
                    remember(new Key(type, name), value);
                }
                return super.onStart(name, target, context);
            }
        };
    }

    private void remember(Key key, Supplier<?> getter) {
        try {
            if (!values.containsKey(key)) {
                values.put(key, Optional.ofNullable(copy(getter.get())));
            }
        } catch (RuntimeException error) {
            LogFactory.getLog(BeanDefaults.class).debug("cannot read the default of " + key.name(), error);
        }
    }

    /** Returns false for an object that only wraps the one that Spring has bound. */
    boolean wasBound(Object bean) {
        return types.contains(bean.getClass());
    }

    @Nullable
    Object get(Object bean, ConfigurationPropertyName name, Supplier<@Nullable Object> fallback) {
        var key = new Key(bean.getClass(), name);
        return values.containsKey(key) ? copy(values.get(key).orElse(null)) : fallback.get();
    }

    /** Spring binds into an existing collection or map. */
    private static @Nullable Object copy(@Nullable Object value) {
        if (value instanceof Collection<?> items) {
            Collection<Object> copy = CollectionFactory.createApproximateCollection(items, items.size());
            copy.addAll(items);
            return copy;
        } else if (value instanceof Map<?, ?> entries) {
            Map<Object, Object> copy = CollectionFactory.createApproximateMap(entries, entries.size());
            copy.putAll(entries);
            return copy;
        }
        return value;
    }

    /** Returns whether a source has this property, or one below it. */
    static boolean isSet(Iterable<ConfigurationPropertySource> sources, ConfigurationPropertyName name) {
        for (var source : sources) {
            if (source.getConfigurationProperty(name) != null
                    || source.containsDescendantOf(name) == ConfigurationPropertyState.PRESENT) {
                return true;
            }
        }
        return false;
    }
}
