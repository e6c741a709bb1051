package coracle.spring.config;

import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.beans.BeanUtils;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.boot.context.properties.ConfigurationPropertiesBean;
import org.springframework.boot.context.properties.bind.BindMethod;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.boot.context.properties.source.ConfigurationPropertyState;
import org.springframework.cloud.context.properties.ConfigurationPropertiesRebinder;
import org.springframework.context.ApplicationContext;
import org.springframework.util.ClassUtils;

/** Restores a property's default in mutable beans, because Spring Cloud 4 rebinds only the properties that are set. */
final class RemovedProperty {
    private final ApplicationContext context;
    private final ConfigurationPropertyName name;

    RemovedProperty(ApplicationContext context, String name) {
        this.context = context;
        this.name = ConfigurationPropertyName.adapt(name, '.');
    }

    /** Does nothing if any source still sets the property. */
    void resetBeans() {
        var rebinder =
                context.getBeanProvider(ConfigurationPropertiesRebinder.class).getIfUnique();
        if (rebinder == null || isSet(name)) {
            return;
        }
        var excluded = rebinder.getNeverRefreshable();
        for (String id : rebinder.getBeanNames()) {
            if (excluded.contains(id) || !context.containsBean(id)) {
                continue;
            }
            Object proxy = context.getBean(id);
            Object bean = Objects.requireNonNullElse(AopProxyUtils.getSingletonTarget(proxy), proxy);
            var bound = ConfigurationPropertiesBean.get(context, bean, id);
            if (bound == null
                    || bound.asBindTarget().getBindMethod() == BindMethod.VALUE_OBJECT
                    || excluded.contains(bean.getClass().getName())) {
                continue;
            }
            var prefix = ConfigurationPropertyName.of(bound.getAnnotation().prefix());
            try {
                reset(bean, null, prefix);
            } catch (RuntimeException error) {
                LogFactory.getLog(RemovedProperty.class)
                        .warn("the bean " + id + " may keep the removed property " + name + "; give it @RefreshScope: "
                                + error);
            }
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
            Object initial = read(
                    defaults == null ? BeanUtils.instantiateClass(ClassUtils.getUserClass(target)) : defaults, field);
            if (!isSet(child) && bean.isWritableProperty(field)) {
                bean.setPropertyValue(field, initial);
            } else if (!isSet(child) && value != initial && value instanceof Collection<?> items) {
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
        for (var source : ConfigurationPropertySources.get(context.getEnvironment())) {
            if (source.getConfigurationProperty(path) != null
                    || source.containsDescendantOf(path) == ConfigurationPropertyState.PRESENT) {
                return true;
            }
        }
        return false;
    }
}
