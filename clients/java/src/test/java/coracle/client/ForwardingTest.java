package coracle.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.ProblemException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Requests.SubscriptionConfig;
import coracle.client.testing.CoracleExtension;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.OptionalLong;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(CoracleExtension.class)
class ForwardingTest {
    private static final Duration MINUTE = Duration.ofMinutes(1);

    @Test
    void declaringKeepsTheOtherSettings(Coracle coracle) {
        var subscription = coracle.topic("orders").subscription("billing");
        subscription.configure(new SubscriptionConfig().filter("ann").forwardTo("jobs"));
        var declared = subscription.declare(new SubscriptionConfig().maxDeliveries(3));
        assertEquals("ann", declared.filter());
        assertEquals("jobs", declared.forwardTo());
        assertNull(subscription.declare(new SubscriptionConfig().forwardTo("")).forwardTo());
        assertNull(subscription
                .resetConfig(List.of("filter"), new SubscriptionConfig())
                .filter());
    }

    @Test
    void aForwardedMessageArrivesOnlyInTheQueue(Coracle coracle) {
        var subscription = coracle.topic("orders.*").subscription("billing");
        subscription.declare(new SubscriptionConfig().forwardTo("jobs"));
        coracle.topic("orders.paid").publish("4711");
        try (var job = coracle.queue("jobs").receive(1, MINUTE).get(0)) {
            assertEquals(Optional.of("orders.paid"), job.topic());
            assertEquals(OptionalLong.of(1), job.seq());
        }

        var worker = subscription.work(1, job -> {});
        assertEquals(
                ErrorCode.SUBSCRIPTION_FORWARDS,
                assertThrows(ProblemException.class, worker::join).code());
    }

    @Test
    void aCancellationReportsWhatMayStillRun(Coracle coracle) {
        var queue = coracle.queue("reminders");
        queue.send(Message.of("call Ann").dedupId("ann"));
        queue.send(Message.of("call Bob").dedupId("bob"));
        assertEquals(1, queue.messages(MessageFilter.all().dedupId("bob")).size());

        var job = queue.receive(1, MINUTE).get(0);
        assertEquals(1L, queue.cancelMessages("ann").remaining());
        job.nack("later", Duration.ofHours(1));
        assertTrue(queue.cancel("ann"));
        assertEquals(0L, queue.cancelMessages("ann").remaining());
    }
}
