package coracle.client;

import static coracle.client.Conditions.LONG;
import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.failure;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.ClaimLostException;
import coracle.client.errors.Effect;
import coracle.client.errors.InterruptedCallException;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(CoracleExtension.class)
class CancellationTest {
    /** Delays that end a call before, between and after its requests. */
    private static final long[] DELAYS_MICROS = {0, 50, 100, 200, 400, 700, 1000, 1500, 2000, 3000, 5000, 10_000, 30_000
    };

    @Test
    void anAcquireCancelledAtAnyPointLeavesNothingHeld(Coracle coracle) throws Exception {
        try (var session = coracle.session(Duration.ofMinutes(5))) {
            for (var lock : List.of(
                    coracle.lock("a").session(session), coracle.lock("a").ttl(Duration.ofMinutes(5)))) {
                for (long micros : DELAYS_MICROS) {
                    var acquiring = lock.async().acquire(LONG);
                    LockSupport.parkNanos(micros * 1000);
                    if (!acquiring.cancel(true)) {
                        acquiring.join().close();
                    }
                    coracle.lock("a").acquire(LONG).close();
                }
            }
        }
    }

    @Test
    void anInterruptLeavesTheWaitQueueAndStaysSet(Coracle coracle) throws Exception {
        var lock = coracle.lock("a").ttl(Duration.ofMinutes(5));
        try (var held = lock.acquire(Duration.ZERO)) {
            var stillInterrupted = new CompletableFuture<Boolean>();
            var waiter = new Thread(() -> {
                assertThrows(InterruptedCallException.class, () -> lock.acquire(Coracle.FOREVER));
                stillInterrupted.complete(Thread.currentThread().isInterrupted());
            });
            waiter.start();
            eventually("it waits", () -> lock.show().orElseThrow().waiters().size() == 1);
            waiter.interrupt();
            assertTrue(result(stillInterrupted));
            eventually("it has left", () -> lock.show().orElseThrow().waiters().isEmpty());
            held.check();
        }
    }

    @Test
    void anInterruptedThreadSendsNothingButStillReleases(Coracle coracle) {
        Claim held = coracle.lock("a").acquire(Duration.ZERO);
        Thread.currentThread().interrupt();
        var error =
                assertThrows(InterruptedCallException.class, () -> coracle.kv().put("k", "v"));
        held.close();
        assertTrue(Thread.interrupted());
        assertEquals(Effect.NONE, error.effect());
        assertEquals(Optional.empty(), coracle.kv().get("k"));
        assertEquals(Optional.empty(), coracle.lock("a").show());
    }

    @Test
    void aLossInterruptsTheBlockAndNotTheCodeAfterIt(Coracle coracle) {
        assertThrows(
                ClaimLostException.class,
                () -> coracle.lock("a").run(Duration.ZERO, held -> {
                    coracle.async().lock("a").breakHolds("test");
                    while (!Thread.currentThread().isInterrupted()) {
                        LockSupport.park();
                    }
                }));
        assertFalse(Thread.interrupted());
    }

    @Test
    void aBlocksCheckedExceptionPassesThroughAndReleases(Coracle coracle) {
        assertThrows(
                IOException.class,
                () -> coracle.lock("a").run(Duration.ZERO, held -> {
                    throw new IOException("from the block");
                }));
        assertEquals(Optional.empty(), coracle.lock("a").show());
    }

    @Test
    void aTimeoutOnTheFutureCancelsTheStageAndReleases(Coracle coracle) throws Exception {
        var stage = new CompletableFuture<Void>();
        var started = new CompletableFuture<Void>();
        var running = coracle.lock("a").ttl(Duration.ofMinutes(5)).async().run(Duration.ZERO, held -> {
            started.complete(null);
            return stage;
        });
        result(started);
        assertInstanceOf(TimeoutException.class, failure(running.orTimeout(1, TimeUnit.MILLISECONDS)));
        eventually("the lock is free", () -> coracle.lock("a").show().isEmpty());
        assertTrue(stage.isCancelled());
    }

    @Test
    void aReceiveCancelledAtAnyPointUsesUpNoDelivery(Coracle coracle) throws Exception {
        var queue = coracle.queue("q").visibility(Duration.ofMinutes(5));
        queue.configure(new Requests.QueueConfig().maxDeliveries(1));
        queue.send("only");
        for (long micros : DELAYS_MICROS) {
            var receiving = queue.async().receive(1, LONG);
            LockSupport.parkNanos(micros * 1000);
            if (!receiving.cancel(true)) {
                receiving.join().get(0).close();
            }
            try (var job = queue.receive(1, LONG).get(0)) {
                assertEquals("only", job.text());
            }
        }
    }

    @Test
    void aHandlerThatSwallowsTheInterruptIsNotAcknowledged(Coracle coracle) throws Exception {
        var queue = coracle.queue("q");
        queue.send("job");
        var started = new CompletableFuture<Void>();
        var worker = queue.work(1, job -> {
            try {
                started.complete(null);
                Thread.sleep(Long.MAX_VALUE);
            } catch (InterruptedException interrupt) {
                Thread.currentThread().interrupt();
            }
        });
        result(started);
        worker.close();
        assertEquals("job", queue.receive(1, LONG).get(0).text());
    }

    @Test
    void cancelledReadsOfAWatchLoseNoUpdate(Coracle coracle) throws Exception {
        try (var watch = coracle.kv()
                .watchPrefix(
                        "", WatchOption.after(coracle.kv().put("k", "start").revision()))) {
            var seen = new ArrayList<Update<Model.Entry>>();
            var written = new ArrayList<Long>();
            for (long micros : DELAYS_MICROS) {
                var put = coracle.async().kv().put("k", "v");
                var next = watch.nextAsync();
                LockSupport.parkNanos(micros * 1000);
                if (!next.cancel(true)) {
                    seen.add(next.join());
                }
                written.add(result(put).revision());
            }
            while (!revisions(seen).contains(written.get(written.size() - 1))) {
                seen.add(result(watch.nextAsync()));
            }
            assertEquals(written, revisions(seen));
        }
    }

    private static List<Long> revisions(List<Update<Model.Entry>> updates) {
        return updates.stream()
                .flatMap(update -> update instanceof Update.Change<Model.Entry> change
                        ? Stream.of(change.revision())
                        : Stream.empty())
                .toList();
    }
}
