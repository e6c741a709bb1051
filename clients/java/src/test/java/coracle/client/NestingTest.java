package coracle.client;

import static coracle.client.Conditions.LONG;
import static coracle.client.Conditions.failure;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import coracle.client.errors.NotAcquiredException;
import coracle.client.errors.ProblemException;
import coracle.client.generated.ErrorCode;
import coracle.client.testing.CoracleExtension;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.function.Executable;

/** A rival holds the lock b and waits for the lock a, which the test holds. */
@ExtendWith(CoracleExtension.class)
class NestingTest {
    private static final Duration BRIEF = Duration.ofMillis(200);

    @Test
    void blockingCallsInsideABlockAreNested(Coracle coracle) throws Exception {
        coracle.lock("a").run(LONG, a -> {
            startRival(coracle);
            assertDeadlock(() -> coracle.lock("b").run(LONG, b -> {}));
            assertDeadlock(() -> coracle.locks("b", "c").acquire(LONG));
            coracle.lock("middle").run(LONG, middle -> {
                assertDeadlock(() -> coracle.lock("b").acquire(LONG));
                var declared = coracle.lock("b").within(middle).async().acquire(LONG);
                assertInstanceOf(ProblemException.class, failure(declared));
            });
        });
    }

    @Test
    void workThatABlockStartsIsIndependent(Coracle coracle) throws Exception {
        coracle.lock("a").run(LONG, a -> {
            startRival(coracle);
            assertInstanceOf(
                    NotAcquiredException.class,
                    failure(coracle.async().lock("b").acquire(BRIEF)));
            result(CompletableFuture.runAsync(() -> assertOnlyWaits(coracle), task -> new Thread(task).start()));
        });
    }

    @Test
    void anAcquiredLockEnclosesOnlyWhereThatIsDeclared(Coracle coracle) throws Exception {
        try (var a = coracle.lock("a").acquire(LONG)) {
            startRival(coracle);
            assertOnlyWaits(coracle);
            assertDeadlock(() -> coracle.lock("b").within(a).acquire(LONG));
        }
    }

    @Test
    void theOtherLocksOfASharedSessionDoNotEncloseABlock(Coracle coracle) throws Exception {
        try (var session = coracle.session(LONG)) {
            coracle.lock("a").session(session).acquire(LONG);
            startRival(coracle);
            coracle.lock("other").session(session).run(LONG, other -> assertOnlyWaits(coracle));
        }
    }

    private static void startRival(Coracle coracle) throws InterruptedException {
        var session = coracle.session(LONG);
        coracle.lock("b").session(session).async().acquire(LONG).join();
        coracle.lock("a").session(session).async().acquire(LONG);
        Conditions.eventually(
                "the rival waits",
                () -> !coracle.lock("a").show().orElseThrow().waiters().isEmpty());
    }

    private static void assertDeadlock(Executable acquire) {
        assertEquals(
                ErrorCode.WOULD_DEADLOCK,
                assertThrows(ProblemException.class, acquire).code());
    }

    private static void assertOnlyWaits(Coracle coracle) {
        assertThrows(NotAcquiredException.class, () -> coracle.lock("b").acquire(BRIEF));
    }
}
