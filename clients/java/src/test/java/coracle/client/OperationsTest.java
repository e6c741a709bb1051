package coracle.client;

import static coracle.client.Conditions.LONG;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.ProblemException;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** The operations that control a queue or a service. */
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
    void anInstanceIsDrained(Coracle coracle) {
        var web = coracle.service("web");
        assertEquals(
                "draining", web.drain(web.register("127.0.0.1", 1).id(), LONG).status());
    }
}
