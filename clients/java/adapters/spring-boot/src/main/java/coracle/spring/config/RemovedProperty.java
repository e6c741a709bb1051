package coracle.spring.config;

import java.util.Collection;
import java.util.List;
import java.util.Map;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.BeanUtils;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;

/** Restores a property's default in a mutable bean, because binding changes only the properties that are set. */
final class RemovedProperty {
    private final Environment environment;
    private final BeanDefaults known;
    private final PropertiesBean owner;
    private final ConfigurationPropertyName name;

    RemovedProperty(Environment environment, BeanDefaults known, PropertiesBean owner, ConfigurationPropertyName name) {
        this.environment = environment;
        this.known = known;
        this.owner = owner;
        this.name = name;
    }

    /** Does nothing if any source still sets the property. */
    void reset() {
        try {
            if (!isSet(name)) {
                reset(owner.instance(), null, owner.prefix());
            }
        } catch (RuntimeException error) {
            LogFactory.getLog(RemovedProperty.class)
                    .warn("the bean " + owner.id() + " may keep the removed property " + name
                            + "; give it @RefreshScope: " + error);
        }
    }

    @SuppressWarnings("unchecked")
    private void reset(@Nullable Object target, @Nullable Object defaults, ConfigurationPropertyName path) {
        if (target == null || !path.isAncestorOf(name)) {
            return;
        }
        if (target instanceof Map) {
            resetEntry((Map<Object, Object>) target, defaults instanceof Map<?, ?> map ? map : Map.of(), path);
            return;
        }

        var bean = new BeanWrapperImpl(target);
        for (var descriptor : bean.getPropertyDescriptors()) {
            String field = descriptor.getName();
            var child = child(path, field);
            if (child == null || field.equals("class")) {
                continue;
            }

            Object value = read(target, field);
            Object initial = known.get(
                    owner.instance(),
                    child,
                    () -> read(
                            defaults == null ? BeanUtils.instantiateClass(ClassUtils.getUserClass(target)) : defaults,
                            field));

            if (value == initial) {
                // Spring has bound into this object, so only its fields can be restored.
                reset(value, null, child);
            } else if (!isSet(child) && bean.isWritableProperty(field)) {
                bean.setPropertyValue(field, initial);
            } else if (!isSet(child) && value instanceof Collection<?> items) {
                items.clear();
                ((Collection<Object>) items).addAll(initial instanceof Collection<?> all ? all : List.of());
            } else {
                reset(value, initial, child);
            }
        }
    }

    private void resetEntry(Map<Object, Object> map, Map<?, ?> defaults, ConfigurationPropertyName path) {
        for (Object key : List.copyOf(map.keySet())) {
            var child = child(path, key.toString());
            if (child == null) {
                continue;
            }
            if (isSet(child)) {
                reset(map.get(key), defaults.get(key), child);
            } else if (defaults.containsKey(key)) {
                map.put(key, defaults.get(key));
            } else {
                map.remove(key);
            }
        }
    }

    /** Returns the path of a field or map key, if it leads to the property. */
    private @Nullable ConfigurationPropertyName child(ConfigurationPropertyName path, String key) {
        int depth = path.getNumberOfElements();
        if (name.getElement(depth, ConfigurationPropertyName.Form.ORIGINAL).equals(key)) {
            return name.chop(depth + 1);
        }
        var child = path.append(ConfigurationPropertyName.adapt(key, '.'));
        return child.equals(name) || child.isAncestorOf(name) ? child : null;
    }

    private static @Nullable Object read(Object target, String field) {
        var bean = new BeanWrapperImpl(target);
        return (bean.isReadableProperty(field) ? bean : new DirectFieldAccessor(target)).getPropertyValue(field);
    }

    private boolean isSet(ConfigurationPropertyName path) {
        return BeanDefaults.isSet(ConfigurationPropertySources.get(environment), path);
    }
}
