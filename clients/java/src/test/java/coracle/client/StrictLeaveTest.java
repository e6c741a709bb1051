package coracle.client;

import static coracle.client.Conditions.LONG;
import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.ProblemException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(CoracleExtension.class)
class StrictLeaveTest {
    @Test
    void failsOnlyIfAnotherPartyEndedWithoutLeaving(Coracle coracle) throws Exception {
        var barrier = create(coracle, 2);
        for (var others : List.of(barrier, barrier.session(coracle.session(LONG)))) {
            var finishing = others.async().enter("other", LONG);
            try (var party = barrier.enter("me", LONG)) {
                try (var other = result(finishing)) {
                    assertFalse(other.leave(Duration.ZERO));
                }
                assertTrue(party.leaveStrict(LONG));
            }

            var failing = others.async().enter("other", LONG);
            try (var party = barrier.enter("me", LONG)) {
                result(failing).close();
                assertBroken(party);
            }

            var dying = others.async().enter("other", LONG);
            try (var party = barrier.enter("me", LONG)) {
                result(dying).session().close();
                assertBroken(party);
            }
        }
    }

    @Test
    void aPartyThatGivesUpAsItIsAdmittedHasNotFinished(TestServer server, Coracle coracle) throws Exception {
        var barrier = create(coracle, 2);
        var other = new CompletableFuture<Party>();
        try (var relay = new Relay(server.url());
                var hasty = relay.newClient()) {
            relay.rewrite(target -> {
                if (target.contains("/leave") && !other.isDone()) {
                    other.complete(barrier.enter("other", LONG));
                }
                return target;
            });
            var entering = hasty.barrier("b").async().enter("hasty", LONG);
            eventually("the party waits", () -> barrier.show().orElseThrow().waiting() == 1);
            entering.cancel(true);
            assertBroken(result(other));
        }
    }

    @Test
    void anOlderServerCausesTheAdviceToUpgradeIt(TestServer server) throws Exception {
        try (var relay = new Relay(server.url());
                var coracle = relay.newClient()) {
            relay.rewrite(target -> target.replace("strict=", "unknown="));
            var party = create(coracle, 1).enter("a", LONG);
            var error = assertThrows(ProblemException.class, party::close);
            assertTrue(error.getMessage().contains("upgrade the server"), error.getMessage());
        }
    }

    private static Barrier create(Coracle coracle, int parties) {
        var barrier = coracle.barrier("b");
        barrier.create(new Requests.NewBarrier().kind("double").parties(parties));
        return barrier;
    }

    private static void assertBroken(Party party) {
        var broken = assertThrows(ProblemException.class, () -> party.leave(LONG));
        assertEquals(ErrorCode.BARRIER_BROKEN, broken.code());
    }
}
