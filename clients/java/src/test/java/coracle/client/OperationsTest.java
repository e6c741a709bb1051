package coracle.client;

import static coracle.client.Conditions.LONG;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.ProblemException;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** The operations that control or inspect a key, claim, queue or service. */
@ExtendWith(CoracleExtension.class)
class OperationsTest {
    @Test
    void theGuardOfABarrierQueueControlsIt(Coracle coracle) {
        var queue = coracle.queue("q");
        queue.configure(new Requests.QueueConfig()
                .kind("barrier")
                .barrier(new Requests.QueueBarrier().signals(List.of("go")).guard("locks/boss")));
        coracle.lock("boss").run(LONG, boss -> {
            queue.send("dropped");
            assertThrows(ProblemException.class, queue::releaseNow);
            queue.breakGeneration("test", WriteOption.onBreak("drop"), boss.fence());
            queue.send("released");
            queue.releaseGeneration(boss.fence());
            queue.send("signalled");
            queue.signal("go", boss.fence());
        });
        for (String text : List.of("released", "signalled")) {
            var job = queue.receive(1, LONG).get(0);
            assertEquals(text, job.text());
            job.ack();
        }
    }

    @Test
    void aQueueIsPausedAndResumed(Coracle coracle) {
        var queue = coracle.queue("q");
        queue.send("kept");
        queue.pause();
        assertTrue(queue.show().orElseThrow().config().paused());
        queue.deleteMessage(queue.send("deleted").id());
        queue.resume();
        assertFalse(queue.show().orElseThrow().config().paused());
        assertEquals(1, queue.show().orElseThrow().ready());
    }

    @Test
    void aSenderWaitsForItsTurn(Coracle coracle) {
        var queue = coracle.queue("q");
        queue.configure(new Requests.QueueConfig()
                .kind("barrier")
                .barrier(new Requests.QueueBarrier().size(2).delivery("self")));
        var first = queue.async().sendAndWait(Message.of("a"), LONG).thenAccept(turn -> queue.ack(turn.receipt()));
        queue.ack(queue.sendAndWait(Message.of("b"), LONG).receipt());
        first.join();
        assertNull(queue.sendAndWait(Message.of("alone"), Duration.ZERO).receipt());
    }

    @Test
    void aMessageIsReadById(Coracle coracle) {
        var queue = coracle.queue("q");
        String id = queue.send("a").id();
        assertEquals("a", queue.message(id).orElseThrow().value().text());
        queue.deleteMessage(id);
        assertTrue(queue.message(id).isEmpty());
    }

    @Test
    void aSemaphoreIsBroken(Coracle coracle) throws Exception {
        var semaphore = coracle.semaphore("s").limit(2);
        var permit = semaphore.acquire(LONG);
        assertEquals(1, semaphore.breakHolds("test").broken().size());
        Conditions.result(permit.lost());
    }

    @Test
    void aClaimIsTransferred(Coracle coracle) {
        var lock = coracle.lock("l");
        var gone = coracle.session(LONG);
        gone.close();
        try (var successor = coracle.session(LONG)) {
            lock.run(LONG, held -> {
                assertThrows(ProblemException.class, () -> held.transfer(gone.id()));
                held.check();
                held.transfer(successor.id());
                assertFalse(held.isHeld());
            });
            assertEquals(
                    successor.id(), lock.show().orElseThrow().holders().get(0).session());
        }
    }

    @Test
    void aKeyIsReadAtARevision(Coracle coracle) {
        long before = coracle.kv().put("other", "").revision();
        long first = coracle.kv().put("k", "old").revision();
        coracle.kv().put("k", "new");
        assertEquals("old", coracle.kv().get("k", first).orElseThrow().value().text());
        assertTrue(coracle.kv().get("k", before).isEmpty());
    }

    @Test
    void instancesAreFiltered(Coracle coracle) {
        var web = coracle.service("web").linger(Duration.ZERO);
        web.register(
                "a",
                new Requests.Registration()
                        .address("a")
                        .zone("east")
                        .version("1")
                        .meta(Map.of("team", "x y")));
        web.register("b", new Requests.Registration().address("b").zone("west").version("2"));
        for (var filtered : List.of(web.zone("east"), web.version("1"), web.meta("team", "x y"))) {
            assertEquals(
                    List.of("a"),
                    filtered.instances().stream().map(Model.Instance::id).toList());
            try (var resolver = filtered.resolver()) {
                assertEquals(1, resolver.instances().size());
            }
        }
        assertEquals(List.of(), web.zone("east").version("2").instances());
    }

    @Test
    void anInstanceIsDrained(Coracle coracle) {
        var web = coracle.service("web");
        assertEquals(
                "draining", web.drain(web.register("127.0.0.1", 1).id(), LONG).status());
    }
}
