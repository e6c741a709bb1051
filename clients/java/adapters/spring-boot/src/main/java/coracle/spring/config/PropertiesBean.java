package coracle.spring.config;

import java.lang.reflect.AnnotatedElement;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.context.properties.ConfigurationPropertiesBean;
import org.springframework.boot.context.properties.bind.BindMethod;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.util.ReflectionUtils;

/** A singleton with {@code @ConfigurationProperties}, without its proxies. */
record PropertiesBean(
        String id, Object instance, ConfigurationPropertyName prefix, boolean isMutable, boolean hasBeanMethod) {
    static @Nullable PropertiesBean find(ConfigurableApplicationContext context, String id) {
        if (!context.containsBean(id) || !context.isSingleton(id)) {
            return null;
        }
        Object instance = withoutProxies(context.getBean(id));
        var bound = ConfigurationPropertiesBean.get(context, instance, id);
        if (bound == null) {
            return null;
        }
        return new PropertiesBean(
                id,
                instance,
                ConfigurationPropertyName.of(bound.getAnnotation().prefix()),
                bound.asBindTarget().getBindMethod() != BindMethod.VALUE_OBJECT,
                context.containsBeanDefinition(id)
                        && context.getBeanFactory().getMergedBeanDefinition(id).getFactoryMethodName() != null);
    }

    private static Object withoutProxies(Object bean) {
        Object target = AopProxyUtils.getSingletonTarget(bean);
        return target == null ? bean : withoutProxies(target);
    }

    /** Returns the expressions of its {@code @Value} fields and setters, which can name any property. */
    List<String> expressions() {
        var members = new ArrayList<AnnotatedElement>();
        ReflectionUtils.doWithFields(instance.getClass(), members::add);
        ReflectionUtils.doWithMethods(instance.getClass(), method -> {
            members.add(method);
            members.addAll(List.of(method.getParameters()));
        });
        return members.stream()
                .map(it -> AnnotatedElementUtils.getMergedAnnotation(it, Value.class))
                .filter(Objects::nonNull)
                .map(Value::value)
                .toList();
    }
}
