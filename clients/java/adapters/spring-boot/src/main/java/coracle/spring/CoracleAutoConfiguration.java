package coracle.spring;

import coracle.client.Coracle;
import java.net.InetAddress;
import java.net.UnknownHostException;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.Environment;

/** Creates the client that the other beans share, unless the application has its own. Spring closes it. */
@AutoConfiguration
@ConditionalOnEnabled("coracle.enabled")
@EnableConfigurationProperties(CoracleProperties.class)
public final class CoracleAutoConfiguration {
    CoracleAutoConfiguration() {}

    @Bean
    @ConditionalOnMissingBean
    Coracle coracle(CoracleProperties properties) {
        return new Coracle(ClientConfig.from(properties));
    }

    @Bean
    @ConditionalOnMissingBean
    LockHandles coracleLockHandles(Coracle coracle, CoracleProperties properties, Environment environment) {
        String owner = environment.getProperty("spring.application.name", "application") + "@" + hostName() + ":"
                + ProcessHandle.current().pid();
        var locks = properties.locks();
        return name -> coracle.lock(locks.prefix() + name).ttl(locks.ttl()).owner(owner);
    }

    /** The unused parameter makes Spring close this bean before the client that holds the locks. */
    @Bean
    OpenHolds coracleOpenHolds(LockHandles handles, CoracleProperties properties) {
        return new OpenHolds(properties.locks().shutdownTimeout());
    }

    private static String hostName() {
        try {
            return InetAddress.getLocalHost().getHostName();
        } catch (UnknownHostException unresolved) {
            return "unknown";
        }
    }
}
