package coracle.client;

import static coracle.client.Conditions.LONG;
import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.ClaimLostException;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import java.nio.ByteBuffer;
import java.nio.channels.ClosedByInterruptException;
import java.nio.channels.Pipe;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** What becomes of a job whose handler returns during a shutdown, or that the application drops. */
@ExtendWith(CoracleExtension.class)
class SettlingTest {
    private final CompletableFuture<Void> started = new CompletableFuture<>();

    @Test
    void aHandlerThatNeverNoticesTheInterruptIsAcknowledged(Coracle coracle) throws Exception {
        var mayFinish = new AtomicBoolean();
        Worker worker = start(coracle, job -> {
            coracle.counter("steps").add(1);
            started.complete(null);
            while (!mayFinish.get()) {
                LockSupport.parkNanos(1_000_000);
            }
        });
        // This returns after it has interrupted the handler, and waited for it in vain.
        worker.close();
        mayFinish.set(true);
        eventually(
                "the job is settled",
                () -> coracle.queue("q").show().orElseThrow().inFlight() == 0);
        assertEquals(0, coracle.queue("q").show().orElseThrow().ready());
    }

    @Test
    void aHandlerThatPollsForTheInterruptIsRequeued(Coracle coracle) throws Exception {
        start(coracle, job -> {
                    started.complete(null);
                    while (!Thread.currentThread().isInterrupted()) {
                        LockSupport.park();
                    }
                })
                .close();
        assertEquals("job", coracle.queue("q").receive(1, LONG).get(0).text());
    }

    @Test
    void aHandlerWhoseChannelTheInterruptClosesIsRequeued(Coracle coracle) throws Exception {
        var pipe = Pipe.open();
        var thread = new CompletableFuture<Thread>();
        Worker worker = start(coracle, job -> {
            thread.complete(Thread.currentThread());
            started.complete(null);
            try {
                pipe.source().read(ByteBuffer.allocate(1));
            } catch (ClosedByInterruptException stopped) {
                pipe.sink().close();
            }
        });
        eventually(
                "the handler reads",
                () -> thread.join().getStackTrace()[0].getMethodName().equals("read0"));
        worker.close();
        assertEquals("job", coracle.queue("q").receive(1, LONG).get(0).text());
    }

    @Test
    void aStageThatNeverNoticesTheCloseIsAcknowledged(Coracle coracle) throws Exception {
        var stage = new CompletableFuture<Void>();
        startAsync(coracle, job -> stage).close();
        assertEquals(1, coracle.queue("q").show().orElseThrow().inFlight());
        assertTrue(stage.complete(null));
        eventually(
                "the job is settled",
                () -> coracle.queue("q").show().orElseThrow().inFlight() == 0);
        assertEquals(0, coracle.queue("q").show().orElseThrow().ready());
    }

    @Test
    void aStageThatEndsAfterAFailedCheckIsRequeued(Coracle coracle) throws Exception {
        var noticed = new CompletableFuture<ClaimLostException>();
        startAsync(
                        coracle,
                        job -> CompletableFuture.runAsync(() -> {
                            try {
                                while (true) {
                                    job.check();
                                    LockSupport.parkNanos(1_000_000);
                                }
                            } catch (ClaimLostException stop) {
                                noticed.complete(stop);
                            }
                        }))
                .close();
        assertTrue(result(noticed).getMessage().contains("has to stop"));
        assertEquals("job", coracle.queue("q").receive(1, LONG).get(0).text());
    }

    @Test
    void aStageThatEndsWithTheNotificationIsRequeued(Coracle coracle) throws Exception {
        startAsync(coracle, Job::lost).close();
        assertEquals("job", coracle.queue("q").receive(1, LONG).get(0).text());
    }

    @Test
    void aDroppedJobIsRequeued(Coracle coracle) throws Exception {
        var queue = coracle.queue("q").visibility(Duration.ofSeconds(3));
        queue.send("job");
        assertTrue(queue.receive(1, LONG).size() > 0);
        eventually("the job is ready again", () -> {
            System.gc();
            LockSupport.parkNanos(200_000_000);
            return queue.show().orElseThrow().ready() == 1;
        });
    }

    @Test
    void aDroppedJobWhoseReceiptWasReadIsStillRenewed(Coracle coracle) throws Exception {
        var queue = coracle.queue("q").visibility(Duration.ofSeconds(3));
        queue.send("kept");
        String receipt = queue.receive(1, LONG).get(0).message().receipt();
        queue.send("dropped");
        assertTrue(queue.receive(1, LONG).size() > 0);
        eventually("a job is ready again", () -> {
            System.gc();
            LockSupport.parkNanos(200_000_000);
            return queue.show().orElseThrow().ready() > 0;
        });
        assertEquals("dropped", queue.receive(1, LONG).get(0).text());
        queue.ack(receipt);
    }

    private Worker startAsync(Coracle coracle, Function<Job<?>, CompletableFuture<Void>> handler) throws Exception {
        coracle.queue("q").configure(new Requests.QueueConfig().visibility(Duration.ofMinutes(10)));
        coracle.queue("q").send("job");
        Worker worker = coracle.queue("q").async().work(1, job -> {
            started.complete(null);
            return handler.apply(job);
        });
        result(started);
        return worker;
    }

    private Worker start(Coracle coracle, Inbox.Handler<Model.QueueMessage> handler) throws Exception {
        var queue = coracle.queue("q");
        queue.configure(new Requests.QueueConfig().visibility(Duration.ofMinutes(10)));
        queue.send("job");
        Worker worker = queue.work(1, handler);
        result(started);
        return worker;
    }
}
