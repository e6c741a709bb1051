package coracle.spring;

import static coracle.spring.Fixtures.eventually;
import static coracle.spring.Fixtures.holders;
import static coracle.spring.Fixtures.waiters;
import static java.util.concurrent.TimeUnit.DAYS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import coracle.client.Coracle;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import coracle.spring.integration.CoracleLockRegistry;
import java.time.Duration;
import java.util.ConcurrentModificationException;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.dao.CannotAcquireLockException;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;

/** Tests the contract of {@link java.util.concurrent.locks.Lock} on a real node. */
@ExtendWith(CoracleExtension.class)
class LockRegistryTest {
    private final ExecutorService threads = Executors.newCachedThreadPool();
    private Coracle coracle;
    private CoracleLockRegistry registry;

    @BeforeEach
    void connect(Coracle client) {
        coracle = client;
        registry = new CoracleLockRegistry(client::lock, new OpenHolds(Duration.ZERO));
    }

    @AfterEach
    void stopThreads() {
        threads.shutdownNow();
    }

    @Test
    void isReentrantOnlyOnTheHoldersThread() throws Exception {
        var lock = registry.obtain("a/b é");
        lock.lock();
        assertThat(registry.obtain("a/b é").tryLock()).isTrue();
        assertThat(threads.submit(() -> lock.tryLock()).get()).isFalse();
        assertThat(threads.submit(() -> lock.tryLock(50, MILLISECONDS)).get()).isFalse();
        assertThat(threads.submit(() -> lock.tryLock(-1, DAYS)).get()).isFalse();
        assertThatThrownBy(threads.submit(lock::unlock)::get).hasCauseInstanceOf(IllegalMonitorStateException.class);
        lock.unlock();
        assertThat(holders(coracle, "a/b é"))
                .singleElement()
                .matches(holder -> holder.token() == lock.claim().token());
        lock.unlock();
        assertThat(holders(coracle, "a/b é")).isEmpty();
        assertThatThrownBy(lock::unlock).isInstanceOf(IllegalMonitorStateException.class);
        assertThat(coracle.api().sessionsList().orElseThrow().items()).isEmpty();
    }

    @Test
    void preventsLostUpdatesAcrossThreadsAndClients(TestServer server) throws Exception {
        coracle.kv().put("count", "0");
        try (var other = server.newClient()) {
            var second = new CoracleLockRegistry(other::lock, new OpenHolds(Duration.ZERO));
            var tasks = Stream.of(registry, registry, second, second).<Callable<Void>>map(locks -> () -> {
                for (int round = 0; round < 10; round++) {
                    locks.executeLocked("count", () -> {
                        int count =
                                Integer.parseInt(coracle.kv().getText("count").orElseThrow());
                        coracle.kv().put("count", Integer.toString(count + 1));
                    });
                }
                return null;
            });
            for (var task : threads.invokeAll(tasks.toList())) {
                task.get();
            }
        }
        assertThat(coracle.kv().getText("count")).contains("40");
    }

    @Test
    void anInterruptEndsAnInterruptibleWaitAndLeavesTheQueue() throws Exception {
        registry.obtain("a").lock();
        var waiter = Thread.currentThread();
        var other = new CoracleLockRegistry(coracle::lock, new OpenHolds(Duration.ZERO)).obtain("a");
        threads.submit(() -> {
            eventually(() -> assertThat(waiters(coracle, "a")).hasSize(1));
            waiter.interrupt();
        });
        assertThatThrownBy(() -> other.tryLock(Long.MAX_VALUE, DAYS)).isInstanceOf(InterruptedException.class);
        assertThat(Thread.interrupted()).isFalse();
        eventually(() -> assertThat(waiters(coracle, "a")).isEmpty());
        waiter.interrupt();
        assertThatThrownBy(registry.obtain("a")::lockInterruptibly).isInstanceOf(InterruptedException.class);
    }

    @Test
    void lockAndUnlockIgnoreAnInterruptAndKeepIt() throws Exception {
        var lock = registry.obtain("a");
        lock.lock();
        var waiter = threads.submit(() -> {
            Thread.currentThread().interrupt();
            lock.lock();
            lock.unlock();
            return Thread.interrupted();
        });
        eventually(() -> assertThat(waiters(coracle, "a")).hasSize(1));
        lock.unlock();
        assertThat(waiter.get()).isTrue();
        assertThat(holders(coracle, "a")).isEmpty();
    }

    @Test
    void reportsALossAndCanBeAcquiredAgain() {
        var lock = registry.obtain("a");
        lock.lock();
        coracle.lock("a").breakHolds("test");
        lock.claim().lost().join();
        assertThatThrownBy(lock::tryLock).isInstanceOf(ConcurrentModificationException.class);
        assertThatThrownBy(lock::unlock).isInstanceOf(ConcurrentModificationException.class);
        assertThat(lock.tryLock()).isTrue();
        assertThat(holders(coracle, "a")).hasSize(1);
    }

    @Test
    void oppositeOrdersFailInsteadOfWaitingForever() throws Exception {
        registry.obtain("a").lock();
        var opposite = threads.submit(() -> {
            registry.obtain("b").lock();
            registry.obtain("a").lock();
        });
        eventually(() -> assertThat(waiters(coracle, "a")).hasSize(1));
        assertThatThrownBy(registry.obtain("b")::lock)
                .isInstanceOf(CannotAcquireLockException.class)
                .hasMessageContaining("would_deadlock");
        registry.obtain("a").unlock();
        opposite.get();
    }

    @Test
    void anOutageIsAnErrorAndNotAHeldLock(TestServer server) {
        var impatient = new CoracleLockRegistry(
                coracle.withTimeout(Duration.ofMillis(200))::lock, new OpenHolds(Duration.ZERO));
        server.close();
        assertThatThrownBy(impatient.obtain("a")::tryLock).isInstanceOf(CannotAcquireLockException.class);
    }

    @Test
    void rejectsAKeyThatIsNotText() {
        assertThatThrownBy(() -> registry.obtain(7)).hasMessageContaining("must be a String");
    }

    @Test
    void aLeaderInitiatorStepsDownAfterALossAndIsElectedAgain() {
        var grants = new AtomicInteger();
        var initiator = new LockRegistryLeaderInitiator(registry, new DefaultCandidate("one", "leader") {
            @Override
            public void onGranted(Context context) {
                grants.incrementAndGet();
            }
        });
        initiator.start();
        try {
            eventually(() -> assertThat(grants).hasValue(1));
            var waiting = coracle.async().lock("leader").acquire(Coracle.FOREVER);
            eventually(() -> assertThat(waiters(coracle, "leader")).hasSize(1));
            coracle.lock("leader").breakHolds("test");
            try (var successor = waiting.join()) {
                eventually(() -> assertThat(initiator.getContext().isLeader()).isFalse());
                successor.check();
            }
            eventually(() -> assertThat(grants).hasValue(2));
        } finally {
            initiator.destroy();
        }
        eventually(() -> assertThat(holders(coracle, "leader")).isEmpty());
    }
}
