package coracle.client;

import static coracle.client.Conditions.LONG;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import coracle.client.errors.InvalidException;
import coracle.client.errors.ProblemException;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** Covers the calls that inspect a cluster: summary, changes, history, searches and counts. */
@ExtendWith(CoracleExtension.class)
class InspectionTest {
    private static <T> T first(Watch<?> watch, Class<T> type) {
        try (watch) {
            while (true) {
                Object update = watch.next();
                if (type.isInstance(update)) {
                    return type.cast(update);
                }
            }
        }
    }

    @Test
    void summaryChangesHistoryAndKeyFilters(Coracle coracle) throws Exception {
        var kv = coracle.kv();
        long start = kv.put("app/Alpha", "12345").revision();
        kv.put("app/beta", "1");
        assertEquals(1, kv.list("app/", "ALP").size());
        assertEquals(List.of(2L, 1L), List.of(kv.count("app/"), kv.count("", "ALP")));
        var keys = EventFilter.all().families("kv", "locks").prefix("app/");
        assertEquals(
                List.of(1L, 5L),
                coracle.history(keys.ops("put")).map(Model.HistoryEvent::size).toList());
        assertEquals(1, result(coracle.async().history(keys.families(), 1)).size());
        var changes = coracle.changes(keys, Duration.ofMillis(50), WatchOption.after(start));
        assertEquals(
                List.of("app/beta"),
                first(changes, ChangesUpdate.Changed.class).changes().get(0).names());
        var streamed =
                first(coracle.watchSummary(), SummaryUpdate.Current.class).summary();
        assertEquals(coracle.summary().clusterId(), streamed.clusterId());
    }

    @Test
    void messageSearchAndRedriveById(Coracle coracle) {
        var queue = coracle.queue("mail");
        // Without settings, an empty queue loses its totals.
        queue.configure(new Requests.QueueConfig().visibility(LONG));
        queue.sendAll(List.of(Message.of("to Ann"), Message.of("to Bob")));
        var jobs = queue.owner("mailer").receive(2, LONG);
        assertEquals(
                "mailer",
                queue.messages(MessageFilter.all().state("in_flight")).get(0).owner());
        jobs.forEach(job -> job.reject("bounced"));
        var found =
                queue.messages(MessageFilter.all().state("dead").contains("BOB").preview(2));
        assertEquals(
                List.of("to"),
                found.stream().map(message -> message.value().text()).toList());
        assertThrows(InvalidException.class, () -> queue.redriveIds(List.of()));
        var ids = List.of(found.get(0).id());
        assertEquals(1, queue.redriveIds(ids).count());
        assertEquals(ids.get(0), queue.redriveIds(ids).skipped().get(0).id());
        assertEquals(2, queue.show().orElseThrow().totals().dead());
    }

    @Test
    void maxTokenProtectsALaterHolder(Coracle coracle) {
        var lock = coracle.lock("deploy");
        long token = lock.acquire(LONG).token();
        assertEquals(
                412,
                assertThrows(ProblemException.class, () -> lock.breakHolds("stuck", token - 1))
                        .status());
        lock.breakHolds("stuck", token);
    }
}
