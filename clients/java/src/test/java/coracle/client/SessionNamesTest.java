package coracle.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.testing.CoracleExtension;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** Covers the default names of sessions. */
@ExtendWith(CoracleExtension.class)
class SessionNamesTest {
    private static String nameOf(Coracle coracle, Session session) {
        return coracle.api().sessionsGet(session.id()).orElseThrow().name();
    }

    @Test
    void aSessionIsNamedAfterProgramAndHost(Coracle coracle) throws Exception {
        try (var session = coracle.session(Duration.ofMinutes(1));
                var claim = coracle.lock("secret").acquire(Duration.ZERO)) {
            String process = nameOf(coracle, session);
            assertTrue(process.matches("[^/]+@.+/" + ProcessHandle.current().pid()), process);
            var holder = coracle.lock("secret").show().orElseThrow().holders().getFirst();
            assertEquals(claim.session().id(), holder.session());
            assertEquals(process, holder.owner());
        }
    }
}
