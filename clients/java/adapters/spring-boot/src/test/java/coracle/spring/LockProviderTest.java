package coracle.spring;

import static coracle.spring.Fixtures.eventually;
import static coracle.spring.Fixtures.holders;
import static java.time.Duration.ZERO;
import static java.time.Duration.ofHours;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import coracle.client.Coracle;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import coracle.spring.integration.CoracleLockRegistry;
import coracle.spring.shedlock.CoracleLockProvider;
import java.time.Duration;
import java.time.Instant;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** Tests what ShedLock's suite does not: other processes, losses, and the lock's settings. */
@ExtendWith(CoracleExtension.class)
class LockProviderTest {
    private Coracle coracle;
    private LockProvider provider;

    @BeforeEach
    void connect(Coracle client) {
        coracle = client;
        provider = new CoracleLockProvider(client::lock, new OpenHolds(Duration.ZERO));
    }

    private static LockConfiguration report(Duration atMost, Duration atLeast) {
        return new LockConfiguration(Instant.now(), "report", atMost, atLeast);
    }

    @Test
    void lockAtLeastForOutlastsTheApplication(TestServer server) {
        Fixtures.starter(server)
                .run(context -> assertThat(context.getBean(LockProvider.class).lock(report(ofHours(2), ofHours(1))))
                        .isPresent());
        assertThat(holders(coracle, "report")).isEmpty();
        assertThat(provider.lock(report(ofHours(2), ZERO))).isEmpty();
    }

    @Test
    void aMinimumAlsoAppliesToTheRegistrysLockOfThatName() {
        provider.lock(report(ofHours(2), ofHours(1))).orElseThrow().unlock();
        var registry = new CoracleLockRegistry(coracle::lock, new OpenHolds(ZERO));
        assertThat(registry.obtain("report").tryLock()).isFalse();
    }

    @Test
    void aContenderDoesNotChangeTheHoldersMinimum() {
        var held = provider.lock(report(ofHours(2), ofHours(1))).orElseThrow();
        assertThat(provider.lock(report(ofHours(2), ZERO))).isEmpty();
        held.unlock();
        assertThat(provider.lock(report(ofHours(2), ZERO))).isEmpty();
    }

    @Test
    void replacesAnEarlierMinimumAndKeepsOtherSettings() {
        var lock = coracle.lock("report");
        lock.configure(new Requests.LockConfig()
                .minHold(ofHours(1))
                .maxHold(ofHours(3))
                .lockDelay(Duration.ofSeconds(7)));
        provider.lock(report(ofHours(2), ZERO)).orElseThrow().unlock();
        assertThat(provider.lock(report(ofHours(2), ZERO))).isPresent();
        var settings = lock.show().orElseThrow().config();
        assertThat(settings.maxHold()).isEqualTo(ofHours(3));
        assertThat(settings.lockDelay()).isEqualTo(Duration.ofSeconds(7));
    }

    @Test
    void anExtensionCountsItsMinimumFromNow() {
        provider.lock(report(ofHours(2), ZERO)).orElseThrow().extend(ofHours(2), ofHours(1));
        assertThat(coracle.lock("report").show().orElseThrow().config().minHold())
                .isGreaterThan(ofHours(1));
    }

    @Test
    void anExtensionHasItsOwnLimit() {
        var held = provider.lock(report(ofHours(2), ZERO)).orElseThrow();
        assertThat(held.extend(Duration.ofMillis(50), ZERO)).isPresent();
        eventually(() -> assertThat(holders(coracle, "report")).isEmpty());
    }

    @Test
    void aLostLockIsNotExtendedAndDoesNotReleaseItsSuccessor() {
        var first = provider.lock(report(ofHours(2), ZERO)).orElseThrow();
        coracle.lock("report").breakHolds("test");
        var second = provider.lock(report(ofHours(2), ZERO)).orElseThrow();
        coracle.lock("report").breakHolds("test");
        provider.lock(report(ofHours(2), ZERO)).orElseThrow();
        assertThat(first.extend(ofHours(2), ZERO)).isEmpty();
        second.unlock();
        assertThat(holders(coracle, "report")).hasSize(1);
    }

    @Test
    void rejectsAMinimumThatTheClusterCannotKeep() {
        assertThatThrownBy(() -> provider.lock(report(ofHours(48), ofHours(25))))
                .hasMessageContaining("lockAtLeastFor must end within 24 hours");
        assertThat(provider.lock(report(Duration.ofDays(365_000), ofHours(24)))).isPresent();
    }
}
