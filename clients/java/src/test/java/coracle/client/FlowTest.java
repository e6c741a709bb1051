package coracle.client;

import static coracle.client.Conditions.LONG;
import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.result;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.InvalidException;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.json.Json;
import coracle.client.testing.CoracleExtension;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** Covers rate limits, schedules and the flow control of queues. */
@ExtendWith(CoracleExtension.class)
class FlowTest {
    @Test
    void aCopiedConfigurationKeepsItsLimits(Coracle coracle) {
        var queue = coracle.queue("original");
        queue.configure(new Requests.QueueConfig().maxDeliveries(9).groupConcurrency(0));
        var config = queue.setFlow(new Requests.QueueFlow().rate("100/1m")).config();
        assertEquals(
                List.of(9L, 0L, "100/1m"), List.of(config.maxDeliveries(), config.groupConcurrency(), config.rate()));
        assertTrue(config.contentEquals(coracle.queue("copy")
                .configure(Requests.QueueConfig.copyOf(config))
                .config()));
    }

    @Test
    void aCopiedBarrierQueueKeepsItsFinalizer(Coracle coracle) {
        var finalizer = new Requests.QueueFinalizer().value(Value.of("{}\n".getBytes(UTF_8), Value.JSON));
        var barrier = new Requests.QueueBarrier().size(2).finalizer(finalizer);
        var config = coracle.queue("gather")
                .configure(new Requests.QueueConfig().kind("barrier").barrier(barrier))
                .config();
        assertEquals(
                config,
                coracle.queue("gather-copy")
                        .configure(Requests.QueueConfig.copyOf(config))
                        .config());
    }

    @Test
    void responsesArePrintedComparedAndSerialized(Coracle coracle) {
        var fast = coracle.queue("printed").configure(new Requests.QueueConfig().rate("100/1m"));
        var slow = coracle.queue("printed").configure(new Requests.QueueConfig().rate("1/1h"));
        assertTrue(fast.toString().contains("rate=100/1m"));
        assertNotEquals(fast, slow);
        var parsed = Model.Queue.fromJson(
                Json.parseObject(fast.toJsonString().getBytes(UTF_8)).orElseThrow());
        assertEquals(fast.toString(), parsed.toString());
        assertEquals(fast, parsed);
    }

    @Test
    void theConfigurationOfAServiceHasItsStrategy(Coracle coracle) {
        var service = coracle.api().servicesPut("picky", new Requests.ServiceConfig().strategy("random"));
        assertEquals("random", service.config().strategy());
    }

    @Test
    void aDeniedTakeIsAResult(Coracle coracle) {
        var limit = coracle.rate("denied", "1/1h", 3);
        assertEquals(1, limit.take(2, Duration.ZERO).remaining());
        var denied = limit.take(2, Duration.ofMinutes(1));
        assertFalse(denied.allowed());
        assertTrue(denied.retryAfter().toMinutes() > 1);
        assertEquals(1, limit.show().orElseThrow().remaining());
        limit.reset();
        assertTrue(limit.show().isEmpty());
    }

    @Test
    void aTakeWaitsLongerThanTheTimeout(Coracle coracle) {
        coracle.rate("patient", "1/1s").take();
        var hasty = coracle.withTimeout(Duration.ofMillis(300));
        assertTrue(hasty.rate("patient", "1/1s").take(1, LONG).allowed());
    }

    @Test
    void aTakeReservesWithItsWholeWait(Coracle coracle) throws Exception {
        var limit = coracle.rate("whole", "1/5m");
        limit.take();
        Instant later = limit.show().orElseThrow().fullAt().plusSeconds(240);
        var waiting = coracle.async().rate("whole", "1/5m").take(1, Duration.ofMinutes(6));
        eventually("it reserves", () -> limit.show().orElseThrow().fullAt().isAfter(later));
        assertTrue(waiting.cancel(true));
    }

    @Test
    void aDueTimeReachesAWorker(Coracle coracle) throws Exception {
        var schedule = coracle.schedule("report");
        schedule.configure(new Requests.ScheduleConfig()
                .every(Duration.ofSeconds(1))
                .queue("reports")
                .message(new Requests.ScheduleMessage().value(Value.of("report"))));
        var seen = new CompletableFuture<String>();
        try (var worker = schedule.queue().work(1, job -> {
            schedule.pause();
            seen.complete(job.headers().get("schedule-run") + " " + job.text());
        })) {
            result(seen);
            worker.stop(LONG);
        }
        var shown = schedule.show().orElseThrow();
        var first = shown.runs().get(shown.runs().size() - 1);
        assertTrue(shown.paused());
        assertEquals(List.of(first.id() + " report", "succeeded"), List.of(result(seen), first.state()));
        assertFalse(schedule.resume().paused());

        var at = Instant.parse("2100-01-01T00:00:00Z");
        var once = new Requests.ScheduleConfig().at(at).topic("reports");
        assertEquals(List.of(at), schedule.configure(once).next());
        assertEquals("published", schedule.trigger().run().state());
        assertThrows(InvalidException.class, schedule::queue);
        schedule.delete();
        assertTrue(schedule.show().isEmpty());
    }

    @Test
    void flowSettingsSurviveOtherChanges(Coracle coracle) {
        var queue = coracle.queue("jobs");
        queue.configure(new Requests.QueueConfig()
                .order("fair")
                .groupConcurrency(0)
                .maxInFlight(3)
                .rate("100/1h")
                .burst(4)
                .dedup("while_waiting"));
        queue.configure(new Requests.QueueConfig().visibility(Duration.ofMinutes(1)));
        queue.pause();
        var shown = queue.show().orElseThrow();
        assertEquals(List.of("fair", "100/1h", "while_waiting"), List.of(shown.order(), shown.rate(), shown.dedup()));
        assertEquals(List.of(0L, 3L, 4L), List.of(shown.groupConcurrency(), shown.maxInFlight(), shown.burst()));

        queue.send("first");
        assertEquals("paused", queue.messages(MessageFilter.all()).get(0).waitingFor());
        assertNull(queue.configure(new Requests.QueueConfig().maxInFlight(0)).maxInFlight());
    }
}
