package coracle.spring.discovery;

import coracle.client.Coracle;
import coracle.spring.ConditionalOnEnabled;
import coracle.spring.CoracleAutoConfiguration;
import coracle.spring.CoracleProperties;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.cloud.client.ConditionalOnBlockingDiscoveryEnabled;
import org.springframework.cloud.client.ConditionalOnDiscoveryEnabled;
import org.springframework.cloud.client.ConditionalOnReactiveDiscoveryEnabled;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Import;
import reactor.core.publisher.Flux;

/** Creates the discovery clients, which Spring Cloud combines with any others. */
@AutoConfiguration(
        after = CoracleAutoConfiguration.class,
        beforeName = {
            "org.springframework.cloud.client.CommonsClientAutoConfiguration",
            "org.springframework.cloud.client.ReactiveCommonsClientAutoConfiguration",
            "org.springframework.cloud.loadbalancer.config.LoadBalancerCacheAutoConfiguration"
        })
@ConditionalOnClass(DiscoveryClient.class)
@ConditionalOnBean(CoracleAutoConfiguration.class)
@ConditionalOnDiscoveryEnabled
@ConditionalOnEnabled("coracle.discovery.enabled")
@Import({LoadBalancerCacheDefault.class, HealthQueryDefault.class})
public final class CoracleDiscoveryAutoConfiguration {
    CoracleDiscoveryAutoConfiguration() {}

    @Bean
    ServiceDirectory coracleServiceDirectory(Coracle coracle, CoracleProperties properties) {
        return new ServiceDirectory(coracle, properties.discovery().tags());
    }

    @Bean
    Heartbeats coracleHeartbeats(Coracle coracle, ApplicationContext context) {
        return new Heartbeats(coracle, context, mayList -> HealthQueryDefault.set(context, mayList), Thread::sleep);
    }

    /** Spring Cloud's condition applies only to classes. */
    @Configuration(proxyBeanMethods = false)
    @ConditionalOnBlockingDiscoveryEnabled
    static final class Blocking {
        @Bean
        CoracleDiscoveryClient coracleDiscoveryClient(ServiceDirectory directory) {
            return new CoracleDiscoveryClient(directory);
        }
    }

    /** Keeps Reactor's types out of the enclosing class, which must load without them. */
    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(Flux.class)
    @ConditionalOnReactiveDiscoveryEnabled
    static final class Reactive {
        @Bean
        CoracleReactiveDiscoveryClient coracleReactiveDiscoveryClient(ServiceDirectory directory) {
            return new CoracleReactiveDiscoveryClient(directory);
        }
    }
}
