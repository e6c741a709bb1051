package coracle.client;

import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.InvalidException;
import coracle.client.errors.ProblemException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.testing.CoracleExtension;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(CoracleExtension.class)
class DeadlinesTest {
    private static final Duration WEEK = Duration.ofDays(7);
    private static final Instant FAR = Instant.parse("2100-01-01T00:00:00Z");

    @Test
    void aDeadlineIsSetKeptChangedAndRemoved(Coracle coracle) {
        var kv = coracle.kv();
        assertEquals(FAR, kv.put("k", "1", WriteOption.expiresAt(FAR)).expiresAt());
        kv.put("k", "2", WriteOption.keepExpiry());
        assertEquals(FAR, kv.get("k").orElseThrow().expiresAt());
        assertTrue(kv.expire("k", WEEK).expiresAt().isBefore(FAR));
        assertEquals(FAR, kv.expire("k", FAR).expiresAt());
        kv.persist("k");
        assertNull(kv.list("k").get(0).expiresAt());
        assertEquals(Optional.of("2"), kv.getText("k"));
        assertNotNull(
                kv.append("log/", Value.of("x"), WriteOption.expiresIn(WEEK)).expiresAt());
        assertEquals(
                ErrorCode.KEY_NOT_FOUND,
                assertThrows(ProblemException.class, () -> kv.persist("absent")).code());
    }

    @Test
    void aDeadlineAppliesIfThereIsNoneToKeep(Coracle coracle) {
        coracle.kv().put("k", "1", WriteOption.keepExpiry(), WriteOption.expiresAt(FAR));
        coracle.txn()
                .put("k", "2", WriteOption.keepExpiry(), WriteOption.expiresIn(WEEK))
                .commit();
        assertEquals(FAR, coracle.kv().get("k").orElseThrow().expiresAt());
    }

    @Test
    void aTransactionSetsAndKeepsDeadlines(Coracle coracle) {
        coracle.txn()
                .put("a", "1", WriteOption.expiresAt(FAR))
                .put("b", "1", WriteOption.expiresIn(WEEK))
                .commit();
        coracle.txn().put("a", "2", WriteOption.keepExpiry()).commit();
        assertEquals(FAR, coracle.kv().get("a").orElseThrow().expiresAt());
        assertNotNull(coracle.kv().get("b").orElseThrow().expiresAt());
        assertThrows(InvalidException.class, () -> coracle.txn().put("a", "3", WriteOption.ifAbsent()));
    }

    @Test
    void aWatchSeesTheDeadlineAndTheExpiry(Coracle coracle) throws Exception {
        try (var watch = coracle.kv().watch("k")) {
            result(watch.nextAsync());
            var put = coracle.kv().put("k", "1", WriteOption.expiresIn(Duration.ofSeconds(1)));
            var events = new ArrayList<Model.Event>();
            while (events.size() < 2) {
                if (result(watch.nextAsync()) instanceof Update.Change<Model.Entry> change) {
                    events.addAll(change.events());
                }
            }
            assertEquals(put.expiresAt(), events.get(0).expiresAt());
            assertEquals("expired", events.get(1).cause());
        }
    }
}
