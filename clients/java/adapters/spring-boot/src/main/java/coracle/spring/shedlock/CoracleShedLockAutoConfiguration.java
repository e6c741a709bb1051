package coracle.spring.shedlock;

import coracle.spring.CoracleAutoConfiguration;
import coracle.spring.LockHandles;
import coracle.spring.OpenHolds;
import net.javacrumbs.shedlock.core.LockProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;

/** Creates the {@link LockProvider}, unless the application has its own. */
@AutoConfiguration(after = CoracleAutoConfiguration.class)
@ConditionalOnClass(LockProvider.class)
@ConditionalOnBean(CoracleAutoConfiguration.class)
public final class CoracleShedLockAutoConfiguration {
    CoracleShedLockAutoConfiguration() {}

    @Bean
    @ConditionalOnMissingBean(LockProvider.class)
    CoracleLockProvider coracleLockProvider(LockHandles handles, OpenHolds open) {
        return new CoracleLockProvider(handles, open);
    }
}
