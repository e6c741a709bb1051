package coracle.client;

import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;

import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** One stalled request must not use up the time of a shutdown for the other messages. */
@ExtendWith(CoracleExtension.class)
class StalledSettlingTest {
    private static final int JOBS = 20;

    @Test
    void closingRequeuesTheOtherJobs(TestServer server, Coracle direct) throws Exception {
        var queue = closeBehindStalledRequest(server, direct, job -> {
            throw new InterruptedException();
        });
        assertEquals(JOBS, queue.ready());
    }

    @Test
    void closingAcknowledgesTheOtherJobs(TestServer server, Coracle direct) throws Exception {
        assertEquals(0, closeBehindStalledRequest(server, direct, Job::text).length());
    }

    private static Model.Queue closeBehindStalledRequest(
            TestServer server, Coracle direct, Inbox.Handler<Model.QueueMessage> ending) throws Exception {
        var queue = direct.queue("q");
        queue.configure(new Requests.QueueConfig().visibility(Duration.ofMinutes(10)));
        for (int i = 0; i < JOBS; i++) {
            queue.send("job");
        }

        try (var relay = new Relay(server.url())) {
            var stalled = relay.hold("POST /v1/queues/q/n?ack.*");
            var running = new AtomicInteger();
            try (var coracle = relay.newClient()) {
                coracle.queue("q").work(JOBS, job -> {
                    boolean isFirst = running.incrementAndGet() == 1;
                    try {
                        new CountDownLatch(1).await();
                    } catch (InterruptedException closing) {
                        if (!isFirst) {
                            stalled.arrived().join();
                        }
                        ending.handle(job);
                    }
                });
                eventually("all handlers are running", () -> running.get() == JOBS);

                var closed = CompletableFuture.runAsync(coracle::close, Thread::startVirtualThread);
                eventually(
                        "the client has closed or settled the others",
                        () -> closed.isDone() || queue.show().orElseThrow().inFlight() == 1);
                assertEquals(1, queue.show().orElseThrow().inFlight());
                stalled.release();
                result(closed);
            }
            return queue.show().orElseThrow();
        }
    }
}
