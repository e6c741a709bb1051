package coracle.client;

import static coracle.client.Conditions.LONG;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.ProblemException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(CoracleExtension.class)
class StrictLeaveTest {
    @Test
    void failsOnlyIfAnotherPartyEndedWithoutLeaving(Coracle coracle) throws Exception {
        var barrier = coracle.barrier("b");
        barrier.create(new Requests.NewBarrier().kind("double").parties(2));
        var finishing = barrier.async().enter("other", LONG);
        try (var party = barrier.enter("me", LONG)) {
            result(finishing).close();
            assertTrue(party.leaveStrict(LONG));
        }

        var failing = barrier.async().enter("other", LONG);
        try (var party = barrier.enter("me", LONG)) {
            result(failing).session().close();
            var broken = assertThrows(ProblemException.class, () -> party.leaveStrict(LONG));
            assertEquals(ErrorCode.BARRIER_BROKEN, broken.code());
        }
    }
}
