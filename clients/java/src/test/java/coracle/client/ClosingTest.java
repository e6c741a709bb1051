package coracle.client;

import static coracle.client.Conditions.LONG;
import static coracle.client.Conditions.failure;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.ClaimLostException;
import coracle.client.errors.ClosedException;
import coracle.client.errors.NotAcquiredException;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** Closing the client while a block runs under a claim. */
@ExtendWith(CoracleExtension.class)
class ClosingTest {
    private static final Duration TTL = Duration.ofMinutes(10);

    private final CompletableFuture<Void> entered = new CompletableFuture<>();

    @Test
    void theLockOfABlockThatKeepsRunningIsLeftToExpire(TestServer server, Coracle other) throws Exception {
        var closing = server.newClient();
        var finish = new CompletableFuture<Void>();
        closing.lock("idle").ttl(TTL).acquire(Duration.ZERO);
        var block = hold(closing, held -> finish.join());
        try {
            var error = assertThrows(ClosedException.class, closing::close);
            assertTrue(error.getMessage().contains("still running"));
            assertThrows(NotAcquiredException.class, () -> other.lock("a").acquire(Duration.ZERO));
            other.lock("idle").acquire(Duration.ZERO).close();
            closing.close();
        } finally {
            finish.complete(null);
        }
        assertInstanceOf(ClaimLostException.class, failure(block));
    }

    @Test
    void theSessionOfAHandlerThatKeepsRunningIsLeftToExpire(TestServer server, Coracle other) throws Exception {
        var closing = server.newClient();
        var finish = new CompletableFuture<Void>();
        other.queue("q").configure(new Requests.QueueConfig().singleActive(true));
        other.queue("q").send("a");
        closing.queue("q").session(closing.session(TTL)).work(1, job -> {
            entered.complete(null);
            finish.join();
        });
        try {
            result(entered);
            assertThrows(ClosedException.class, closing::close);
            assertEquals(1, other.api().queuesGet("q").orElseThrow().inFlight());
        } finally {
            finish.complete(null);
        }
    }

    @Test
    void theLockOfABlockThatEndsIsReleased(TestServer server, Coracle other) throws Exception {
        var closing = server.newClient();
        var block = hold(closing, held -> Thread.sleep(LONG.toMillis()));
        closing.close();
        assertInstanceOf(ClaimLostException.class, failure(block));
        other.lock("a").acquire(Duration.ZERO).close();
    }

    @Test
    void closingInsideTheBlockReturnsAndKeepsTheLock(TestServer server, Coracle other) throws Exception {
        var closing = server.newClient();
        assertInstanceOf(ClosedException.class, failure(hold(closing, held -> closing.close())));
        assertThrows(NotAcquiredException.class, () -> other.lock("a").acquire(Duration.ZERO));
    }

    @Test
    void aBlockThatReleasedItsLockDoesNotFailClosing(TestServer server, Coracle other) throws Exception {
        var closing = server.newClient();
        result(hold(closing, held -> {
            held.close();
            closing.close();
        }));
        assertEquals(0, other.api().sessionsList().orElseThrow().items().size());
    }

    @Test
    void theLockOfAnIncompleteStageIsLeftToExpire(TestServer server, Coracle other) throws Exception {
        var closing = server.newClient();
        var stage = new CompletableFuture<Void>();
        var running = holdAsync(closing.lock("a").ttl(TTL), held -> stage);
        assertThrows(ClosedException.class, closing::close);
        assertInstanceOf(ClosedException.class, failure(running));
        assertTrue(stage.isCancelled());
        assertThrows(NotAcquiredException.class, () -> other.lock("a").acquire(Duration.ZERO));
    }

    @Test
    void theLockOfAStageThatEndsWhenNotifiedIsReleased(TestServer server, Coracle other) throws Exception {
        var closing = server.newClient();
        var running = holdAsync(closing.lock("a").ttl(TTL), Claim::lost);
        closing.close();
        assertInstanceOf(ClaimLostException.class, failure(running));
        other.lock("a").acquire(Duration.ZERO).close();
    }

    @Test
    void aClosedSessionEndsWithItsStage(Coracle coracle) throws Exception {
        var session = coracle.session(TTL);
        var stage = new CompletableFuture<Void>();
        holdAsync(coracle.lock("a").session(session), held -> stage);
        session.close();
        assertThrows(NotAcquiredException.class, () -> coracle.lock("a").acquire(Duration.ZERO));
        assertTrue(stage.complete(null));
        coracle.lock("a").acquire(LONG).close();
    }

    @Test
    void aStageThatOutlastsItsClosedSessionIsCancelled(Coracle coracle) throws Exception {
        var session = coracle.session(Duration.ofSeconds(5));
        var stage = new CompletableFuture<Void>();
        var running = holdAsync(coracle.lock("a").session(session), held -> stage);
        session.close();
        assertInstanceOf(ClaimLostException.class, failure(running));
        assertTrue(stage.isCancelled());
    }

    @Test
    void theJobOfAnIncompleteStageIsLeftToTimeOut(TestServer server, Coracle other) throws Exception {
        var closing = server.newClient();
        var stage = new CompletableFuture<Void>();
        other.queue("q").send("a");
        closing.queue("q").session(closing.session(TTL)).async().work(1, job -> {
            entered.complete(null);
            return stage;
        });
        result(entered);
        assertThrows(ClosedException.class, closing::close);
        Conditions.eventually("the stage is cancelled", stage::isCancelled);
        assertEquals(1, other.queue("q").show().orElseThrow().inFlight());
    }

    private CompletableFuture<Void> holdAsync(Lock lock, Function<Claim, CompletableFuture<Void>> block)
            throws Exception {
        var running = lock.async().run(Duration.ZERO, held -> {
            entered.complete(null);
            return block.apply(held);
        });
        result(entered);
        return running;
    }

    /** Runs the block under a lock on a new thread, and returns once it has started. */
    private CompletableFuture<Void> hold(Coracle coracle, Claimable.Block<RuntimeException> block) throws Exception {
        var ended = CompletableFuture.runAsync(
                () -> coracle.lock("a").ttl(TTL).run(Duration.ZERO, held -> {
                    entered.complete(null);
                    block.run(held);
                }),
                task -> new Thread(task).start());
        result(entered);
        return ended;
    }
}
