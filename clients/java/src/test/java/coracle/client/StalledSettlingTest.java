package coracle.client;

import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;

import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.logging.Filter;
import java.util.logging.Logger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** One stalled request must not use up the time of a shutdown for the other messages. */
@ExtendWith(CoracleExtension.class)
class StalledSettlingTest {
    private static final int JOBS = 20;

    private final Logger log = Logger.getLogger("coracle.client");
    private final Filter usualFilter = log.getFilter();
    private final List<String> warnings = new CopyOnWriteArrayList<>();

    @BeforeEach
    void collectWarnings() {
        log.setFilter(record -> warnings.add(record.getMessage()));
    }

    @AfterEach
    void restoreLog() {
        log.setFilter(usualFilter);
    }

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

    @Test
    void closingAWorkerRepeatsARequeueThatGetsNoResponse(TestServer server, Coracle direct) throws Exception {
        var queue = fill(direct, 1);

        try (var relay = new Relay(server.url());
                var coracle = relay.newClient()) {
            relay.hold("POST /v1/queues/q/nack.*");
            var running = new CountDownLatch(1);
            var worker = coracle.queue("q").work(1, job -> {
                running.countDown();
                new CountDownLatch(1).await();
            });
            running.await();

            worker.close();
            assertEquals(1, queue.show().orElseThrow().ready());
        }
    }

    @Test
    void closingRequeuesTheJobsOfAReceiveThatOutlastsTheWorker(TestServer server, Coracle direct) throws Exception {
        var queue = fill(direct, 10 * JOBS);

        try (var relay = new Relay(server.url())) {
            // The acks pile up behind a small receive. The jobs of a large one need several batches of requeues.
            var small = relay.hold("POST /v1/queues/q/receive.*max=[1-3]&.*acks=.*");
            var stalled = relay.hold("POST /v1/queues/q/receive.*max=([4-9]|\\d\\d).*acks=.*");
            try (var coracle = relay.newClient()) {
                var handled = new AtomicInteger();
                var worker = coracle.queue("q").work(JOBS, _ -> handled.incrementAndGet());
                eventually("the first jobs are handled", () -> handled.get() >= JOBS);
                small.release();
                result(stalled.arrived());

                // Later than the worker waits for handlers, and earlier than the attempt's timeout.
                CompletableFuture.delayedExecutor(3500, TimeUnit.MILLISECONDS).execute(stalled::release);
                worker.close();
            }
            assertEquals(0, queue.show().orElseThrow().inFlight());
        }
    }

    @Test
    void closingAWorkerReportsAReceiveThatItCouldNotUndo(TestServer server) throws Exception {
        try (var relay = new Relay(server.url());
                var coracle = relay.newClient()) {
            var receive = relay.hold("POST /v1/queues/q/receive.*");
            var replay = relay.hold("POST /v1/queues/q/receive.*");
            var worker = coracle.queue("q").work(1, Job::text);
            result(receive.arrived());

            worker.close();
            replay.release();
            eventually("the worker has warned", () -> hasWarned("receive from /v1/queues/q is not undone yet"));
        }
    }

    @Test
    void aRejectedRequeueOfACancelledReceiveIsReported(TestServer server, Coracle direct) throws Exception {
        fill(direct, 1);

        try (var relay = new Relay(server.url());
                var coracle = relay.newClient()) {
            var receive = relay.hold("POST /v1/queues/q/receive.*");
            relay.reject("POST /v1/queues/q/nack.*", 400, "invalid_parameter", "never");
            var receiving = coracle.async().queue("q").receive(1, Receiver.WAIT_STEP);
            result(receive.arrived());

            receiving.cancel(false);
            eventually("the client has warned", () -> hasWarned("messages of /v1/queues/q were not requeued"));
        }
    }

    private boolean hasWarned(String text) {
        return warnings.stream().anyMatch(warning -> warning.contains(text));
    }

    private static Queue fill(Coracle coracle, int jobs) {
        var queue = coracle.queue("q");
        queue.configure(new Requests.QueueConfig().visibility(Duration.ofMinutes(10)));
        for (int i = 0; i < jobs; i++) {
            queue.send("job");
        }
        return queue;
    }

    private static Model.Queue closeBehindStalledRequest(
            TestServer server, Coracle direct, Inbox.Handler<Model.QueueMessage> ending) throws Exception {
        var queue = fill(direct, JOBS);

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
