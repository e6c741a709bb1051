package coracle.client;

import static coracle.client.Conditions.LONG;
import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import coracle.client.generated.ErrorCode;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** The deliveries of a receiver share their timers, but each one ends by itself. */
@ExtendWith(CoracleExtension.class)
class SharedTimersTest {
    private static final Duration VISIBILITY = Duration.ofSeconds(3);

    @Test
    void aStaleReceiptEndsOnlyItsOwnJob(Coracle coracle) throws Exception {
        var queue = coracle.queue("q").visibility(VISIBILITY);
        queue.sendAll(List.of(Message.of("deleted"), Message.of("kept")));
        var jobs = queue.receive(2, LONG);
        var keptIsLost = jobs.get(1).lost();

        queue.deleteMessage(jobs.get(0).message().id());
        result(jobs.get(0).lost());
        assertFalse(keptIsLost.isDone());
        jobs.get(1).ack();
    }

    @Test
    void renewedJobsOfDifferentReceivesAreAllCancelledWhenRenewalsFail(TestServer server, Coracle direct)
            throws Exception {
        var started = new AtomicInteger();
        var cancelled = new AtomicInteger();
        try (var relay = new Relay(server.url());
                var coracle = relay.newClient()) {
            coracle.queue("q").visibility(VISIBILITY).work(3, job -> {
                started.incrementAndGet();
                try {
                    new CountDownLatch(1).await();
                } finally {
                    cancelled.incrementAndGet();
                }
            });
            direct.queue("q").sendAll(List.of(Message.of("a"), Message.of("b")));
            eventually("the first validity has passed", () -> relay.count(".*/renew\\?visibility.*") >= 4);
            direct.queue("q").send("c");
            eventually("all handlers run", () -> started.get() == 3);
            assertEquals(0, cancelled.get());

            relay.reject(".*/queues/q/.*", 429, ErrorCode.OVERLOADED, "same_request");
            eventually("all handlers are cancelled", () -> cancelled.get() == 3);
        }
    }
}
