package coracle.spring;

import static coracle.spring.Fixtures.eventually;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import coracle.client.Coracle;
import coracle.client.errors.NotAcquiredException;
import coracle.client.testing.CoracleExtension;
import coracle.spring.shedlock.CoracleLockProvider;
import java.time.Duration;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.test.support.AbstractExtensibleLockProviderIntegrationTest;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.extension.ExtendWith;

/** Runs ShedLock's published suite for extensible providers, which includes its basic suite. No test is overridden. */
@ExtendWith(CoracleExtension.class)
class ShedLockSuiteTest extends AbstractExtensibleLockProviderIntegrationTest {
    private Coracle coracle;

    @BeforeEach
    void connect(Coracle client) {
        coracle = client;
    }

    @Override
    protected ExtensibleLockProvider getLockProvider() {
        return new CoracleLockProvider(coracle::lock, new OpenHolds(Duration.ZERO));
    }

    /** The release at lockAtMostFor is a request, for which the suite allows as little as 50 ms. So this waits for it. */
    @Override
    protected void assertUnlocked(String name) {
        eventually(() -> assertThat(Fixtures.holders(coracle, name)).isEmpty());
        coracle.lock(name).acquire(Duration.ZERO).close();
    }

    @Override
    protected void assertLocked(String name) {
        assertThatThrownBy(() -> coracle.lock(name).acquire(Duration.ZERO)).isInstanceOf(NotAcquiredException.class);
    }
}
