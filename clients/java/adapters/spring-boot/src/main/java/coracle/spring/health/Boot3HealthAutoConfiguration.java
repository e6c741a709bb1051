package coracle.spring.health;

import coracle.client.Coracle;
import coracle.client.errors.CoracleException;
import coracle.client.generated.Query;
import coracle.spring.CoracleAutoConfiguration;
import coracle.spring.CoracleProperties;
import java.lang.invoke.MethodHandleProxies;
import java.lang.invoke.MethodHandles;
import java.lang.invoke.MethodType;
import org.springframework.beans.factory.support.BeanDefinitionRegistryPostProcessor;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnExpression;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.util.ClassUtils;

/** Adds the component "coracle" on Spring Boot 3, whose health classes cannot be on the class path that compiles this. */
@AutoConfiguration(after = CoracleAutoConfiguration.class)
@ConditionalOnClass(name = Boot3HealthAutoConfiguration.PACKAGE + "HealthIndicator")
@ConditionalOnBean(CoracleAutoConfiguration.class)
@ConditionalOnMissingBean(name = "coracleHealthIndicator")
@ConditionalOnExpression(
        "'${management.health.coracle.enabled:${management.health.defaults.enabled:true}}' matches '(?i)true|on|yes|1'")
final class Boot3HealthAutoConfiguration {
    static final String PACKAGE = "org.springframework.boot.actuate.health.";

    private final Coracle coracle;

    Boot3HealthAutoConfiguration(Coracle coracle, CoracleProperties properties) {
        this.coracle = coracle.withTimeout(properties.healthTimeout());
    }

    /** Actuator finds indicators by type, so the bean's definition must name it. */
    @Bean
    static BeanDefinitionRegistryPostProcessor coracleHealthIndicatorType() {
        return registry -> ((RootBeanDefinition) registry.getBeanDefinition("coracleHealthIndicator"))
                .setTargetType(type("HealthIndicator"));
    }

    @Bean
    Object coracleHealthIndicator() throws ReflectiveOperationException {
        var health = MethodHandles.lookup().bind(this, "health", MethodType.methodType(Object.class));
        return MethodHandleProxies.asInterfaceInstance(type("HealthIndicator"), health);
    }

    Object health() throws ReflectiveOperationException {
        Class<?> type = type("Health$Builder");
        Object builder = type.getConstructor().newInstance();
        try {
            long revision = coracle.api()
                    .sessionsList(new Query().limit(1))
                    .orElseThrow()
                    .revision();
            type.getMethod("withDetail", String.class, Object.class).invoke(builder, "revision", revision);
            type.getMethod("up").invoke(builder);
        } catch (CoracleException error) {
            type.getMethod("down", Throwable.class).invoke(builder, error);
        }
        return type.getMethod("build").invoke(builder);
    }

    private static Class<?> type(String name) {
        return ClassUtils.resolveClassName(PACKAGE + name, Boot3HealthAutoConfiguration.class.getClassLoader());
    }
}
