package coracle.spring.integration;

import coracle.spring.CoracleAutoConfiguration;
import coracle.spring.LockHandles;
import coracle.spring.OpenHolds;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingClass;
import org.springframework.context.annotation.Bean;
import org.springframework.integration.support.locks.LockRegistry;

/** Creates the {@link LockRegistry}, unless the application has its own. */
@AutoConfiguration(after = CoracleAutoConfiguration.class)
@ConditionalOnClass(LockRegistry.class)
@ConditionalOnBean(CoracleAutoConfiguration.class)
public final class CoracleLockRegistryAutoConfiguration {
    private static final String SINCE_7 = "org.springframework.integration.support.locks.DistributedLock";

    CoracleLockRegistryAutoConfiguration() {}

    /** Spring Integration 6 has no type parameter here, so Spring cannot inspect a bean whose class gives one. */
    @Bean
    @ConditionalOnMissingClass(SINCE_7)
    @ConditionalOnMissingBean(LockRegistry.class)
    @SuppressWarnings("rawtypes")
    LockRegistry coracleRawLockRegistry(LockHandles handles, OpenHolds open) {
        return new CoracleLockRegistry(handles, open)::obtain;
    }

    @Bean
    @ConditionalOnClass(name = SINCE_7)
    @ConditionalOnMissingBean(LockRegistry.class)
    CoracleLockRegistry coracleLockRegistry(LockHandles handles, OpenHolds open) {
        return new CoracleLockRegistry(handles, open);
    }
}
