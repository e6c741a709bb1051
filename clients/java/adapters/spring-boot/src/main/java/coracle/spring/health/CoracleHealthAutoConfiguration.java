package coracle.spring.health;

import coracle.client.Coracle;
import coracle.spring.CoracleAutoConfiguration;
import coracle.spring.CoracleProperties;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.health.autoconfigure.contributor.ConditionalOnEnabledHealthIndicator;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.context.annotation.Bean;

/** Adds the component "coracle" to the health endpoint. */
@AutoConfiguration(after = CoracleAutoConfiguration.class)
@ConditionalOnClass(HealthIndicator.class)
@ConditionalOnBean(CoracleAutoConfiguration.class)
public final class CoracleHealthAutoConfiguration {
    CoracleHealthAutoConfiguration() {}

    @Bean
    @ConditionalOnEnabledHealthIndicator("coracle")
    @ConditionalOnMissingBean(name = "coracleHealthIndicator")
    CoracleHealthIndicator coracleHealthIndicator(Coracle coracle, CoracleProperties properties) {
        return new CoracleHealthIndicator(coracle, properties.healthTimeout());
    }
}
