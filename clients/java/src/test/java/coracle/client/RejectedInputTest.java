package coracle.client;

import static coracle.client.Conditions.LONG;
import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import coracle.client.errors.InvalidException;
import coracle.client.errors.ProblemException;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** Input that the server rejects must not break the background work that would carry it. */
@ExtendWith(CoracleExtension.class)
class RejectedInputTest {
    @Test
    void aRejectedProgressReportDoesNotStopRenewals(Coracle coracle) throws Exception {
        try (var session = coracle.session(Duration.ofMinutes(5))) {
            for (var invalid : new Requests.Progress[] {
                new Requests.Progress(),
                new Requests.Progress().percent(101),
                new Requests.Progress().percent(1).note("\ud800")
            }) {
                assertThrows(InvalidException.class, () -> session.reportProgress(invalid));
            }
            Claim held = coracle.lock("a").session(session).acquire(Duration.ZERO);
            session.reportProgress(new Requests.Progress().percent(1).note("x".repeat(20_000)));
            // The loss brings a renewal forward, and only a successful renewal reports it.
            CompletableFuture<Void> lost = held.lost();
            coracle.lock("a").breakHolds("test");
            result(lost);
            assertEquals(Session.State.ACTIVE, session.state());
        }
    }

    @Test
    void aMemberRejoinsWithItsLastAcceptedValue(Coracle coracle) throws Exception {
        var group = coracle.group("g");
        try (var member = group.join("me", Value.of("first"))) {
            member.publish(Value.of("second"));
            assertThrows(ProblemException.class, () -> member.publish(Value.of("x".repeat(20_000))));
            coracle.api().sessionsDelete(group.show().members().get(0).session());
            eventually("it has rejoined", () -> group.show().size() == 1);
            assertEquals(Value.of("second"), group.show().members().get(0).value());
        }
    }

    @Test
    void aLongReasonIsCutBetweenCharactersAtTheLimit(Coracle coracle) {
        var queue = coracle.queue("q");
        queue.send("job");
        queue.receive(1, LONG).get(0).reject("x".repeat(509) + "é😀 and more");
        assertEquals("x".repeat(509) + "é", queue.deadLetters().get(0).dead().reason());
    }
}
