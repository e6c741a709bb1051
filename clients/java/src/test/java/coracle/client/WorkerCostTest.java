package coracle.client;

import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.generated.Model;
import coracle.client.generated.Query;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(CoracleExtension.class)
class WorkerCostTest {
    @Test
    void drainingAQueueTakesFewWritesPerJob(TestServer server, Coracle direct) throws Exception {
        int total = 1200;
        var queue = direct.queue("q");
        for (int sent = 0; sent < total; sent += 100) {
            queue.sendAll(Collections.nCopies(100, Message.of("job")));
        }
        var jobs = new AtomicInteger();
        try (var relay = new Relay(server.url());
                var coracle = relay.newClient()) {
            coracle.queue("q").work(60, job -> jobs.incrementAndGet());
            eventually(
                    "all jobs are acknowledged",
                    () -> queue.show().map(Model.Queue::length).orElse(0L) == 0);
            assertEquals(total, jobs.get());
            assertTrue(relay.count("POST .*") < total / 4, relay.count("POST .*") + " writes");
        }
    }

    @Test
    void aFullBatchOfRequeuesWaitsForNoOther(TestServer server, Coracle direct) throws Exception {
        var queue = direct.queue("q");
        queue.sendAll(Collections.nCopies(100, Message.of("job")));
        queue.sendAll(Collections.nCopies(100, Message.of("job")));
        var running = new AtomicInteger();

        try (var relay = new Relay(server.url());
                var coracle = relay.newClient()) {
            var worker = coracle.queue("q").work(200, job -> {
                running.incrementAndGet();
                Thread.sleep(Long.MAX_VALUE);
            });
            eventually("all handlers run", () -> running.get() == 200);

            Relay.Hold first = relay.hold("POST .*/nack.*");
            worker.stopAsync(Duration.ZERO);
            eventually(
                    "a full batch is requeued", () -> queue.show().orElseThrow().ready() >= 100);
            first.release();
        }
    }

    @Test
    void aPostponedJobUsesNoDelivery(Coracle coracle) throws Exception {
        var queue = coracle.queue("q");
        queue.send("job");

        queue.work(1, job -> job.postpone(Duration.ofHours(1)));
        eventually("the job is delayed", () -> queue.show().orElseThrow().delayed() == 1);

        assertEquals(0, queue.messages(MessageFilter.all()).get(0).deliveries());
    }

    @Test
    void aWorkerReplacesASessionThatWasClosed(Coracle coracle) throws Exception {
        var queue = coracle.queue("q");
        var handled = new CompletableFuture<String>();
        Supplier<List<String>> sessions = () -> coracle.api().sessionsList(new Query()).orElseThrow().items().stream()
                .map(session -> session.id())
                .toList();
        var worker = queue.work(1, job -> handled.complete(job.text()));
        eventually("the worker has a session", () -> sessions.get().size() == 1);
        coracle.api().sessionsDelete(sessions.get().get(0), new Query());
        queue.send("later");
        assertEquals("later", result(handled));
        worker.close();
        eventually("the worker has closed its session", () -> sessions.get().isEmpty());
    }
}
