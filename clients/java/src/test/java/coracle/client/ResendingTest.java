package coracle.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.ProblemException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(CoracleExtension.class)
class ResendingTest {
    @Test
    void aWaitingMessageIsReplacedAndCancelled(Coracle coracle) {
        var queue = coracle.queue("q");
        queue.send(Message.of("old").dedupId("ann"));
        queue.send(Message.of("new").dedupId("ann"), WriteOption.replace());
        var waiting = queue.messages(MessageFilter.all());
        assertEquals(
                List.of("new"),
                waiting.stream().map(message -> message.value().text()).toList());
        assertTrue(queue.cancel("ann"));
        assertFalse(queue.cancel("ann"));
    }

    @Test
    void anItemNeverEntersAnotherGeneration(Coracle coracle) {
        var queue = coracle.queue("q");
        queue.configure(new Requests.QueueConfig().kind("barrier").barrier(new Requests.QueueBarrier().size(1)));
        var first = WriteOption.generation(queue.show().orElseThrow().filling().generation());
        queue.send(Message.of("1").id("a"), first);
        assertTrue(queue.send(Message.of("1").id("a"), first).duplicate());
        var late = assertThrows(
                ProblemException.class,
                () -> queue.sendAll(List.of(Message.of("2").id("b")), first));
        assertEquals(ErrorCode.GENERATION_MISMATCH, late.code());
    }
}
