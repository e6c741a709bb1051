package coracle.spring;

import static coracle.spring.Fixtures.eventually;
import static coracle.spring.Fixtures.holders;
import static coracle.spring.Fixtures.starter;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import coracle.client.Coracle;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import coracle.spring.integration.CoracleLockRegistry;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.dao.CannotAcquireLockException;

/** Tests what closing the application context does to locks that are still held. */
@ExtendWith(CoracleExtension.class)
class ShutdownTest {
    private static final String PATIENT = "coracle.locks.shutdown-timeout=1h";

    private final ExecutorService worker = Executors.newSingleThreadExecutor();

    @AfterEach
    void stopWorker() {
        worker.shutdownNow();
    }

    private static LockConfiguration task(String name, Duration atMost) {
        return new LockConfiguration(Instant.now(), name, atMost, Duration.ZERO);
    }

    /** Returns the closing thread once it waits for locks, or has ended without that. */
    private static Thread startClosing(ConfigurableApplicationContext context) {
        var closing = new Thread(context::close);
        closing.setDaemon(true);
        closing.start();
        eventually(() -> assertThat(!closing.isAlive()
                        || (closing.getState() == Thread.State.TIMED_WAITING
                                && Arrays.toString(closing.getStackTrace()).contains("OpenHolds")))
                .isTrue());
        return closing;
    }

    @Test
    void waitsForAThreadThatHoldsALock(TestServer server, Coracle coracle) {
        starter(server).withPropertyValues(PATIENT).run(context -> {
            var lock = context.getBean(CoracleLockRegistry.class).obtain("deploy");
            worker.submit(lock::lock).get();
            var closing = startClosing(context);
            assertThat(holders(coracle, "deploy")).hasSize(1);
            worker.submit(lock::unlock).get();
            closing.join();
        });
    }

    @Test
    void waitsForATaskOfShedLock(TestServer server, Coracle coracle) {
        starter(server).withPropertyValues(PATIENT).run(context -> {
            var provider = context.getBean(LockProvider.class);
            var held = worker.submit(() -> provider.lock(task("report", Duration.ofHours(1))))
                    .get();
            var closing = startClosing(context);
            assertThat(holders(coracle, "report")).hasSize(1);
            held.orElseThrow().unlock();
            closing.join();
        });
    }

    @Test
    void onlyAHolderGetsMoreLocksMeanwhile(TestServer server, Coracle coracle) {
        starter(server).withPropertyValues(PATIENT).run(context -> {
            var provider = context.getBean(LockProvider.class);
            var inner = context.getBean(CoracleLockRegistry.class).obtain("inner");
            var outer = worker.submit(() -> provider.lock(task("outer", Duration.ofHours(1))))
                    .get();
            var closing = startClosing(context);
            assertThat(provider.lock(task("late", Duration.ofHours(1)))).isEmpty();
            assertThatThrownBy(inner::lock)
                    .isInstanceOf(CannotAcquireLockException.class)
                    .hasMessageContaining("shutting down");
            eventually(() -> assertThat(holders(coracle, "late")).isEmpty());
            worker.submit(inner::lock).get();
            worker.submit(inner::unlock).get();
            outer.orElseThrow().unlock();
            closing.join();
        });
    }

    @Test
    void doesNotWaitForItsOwnThreadOrAfterLockAtMostFor(TestServer server, Coracle coracle) {
        starter(server).withPropertyValues(PATIENT).run(context -> {
            var provider = context.getBean(LockProvider.class);
            assertThat(worker.submit(() -> provider.lock(task("report", Duration.ofMillis(50))))
                            .get())
                    .isPresent();
            context.getBean(CoracleLockRegistry.class).obtain("deploy").lock();
        });
        assertThat(holders(coracle, "deploy")).isEmpty();
    }

    @Test
    void letsALockExpireAfterTheTimeout(TestServer server, Coracle coracle) {
        starter(server)
                .withPropertyValues("coracle.locks.shutdown-timeout=50ms", "coracle.locks.ttl=10s")
                .run(context -> {
                    var lock = context.getBean(CoracleLockRegistry.class).obtain("deploy");
                    worker.submit(lock::lock).get();
                });
        assertThat(holders(coracle, "deploy")).hasSize(1);
        eventually(() -> assertThat(holders(coracle, "deploy")).isEmpty());
    }
}
