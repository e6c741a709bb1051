package coracle.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Scheduler;
import java.time.InstantSource;
import java.util.Map;
import org.junit.jupiter.api.Test;

/** The rules of health checks that the conformance suite does not observe. */
class HealthCheckerTest {
    private static final Map<Character, Health> RESULTS =
            Map.of('p', Health.passing(), 'w', Health.warning(""), 'c', Health.critical(""));

    /** Returns the first letter of the status after each result. */
    private static String statuses(String results, boolean isEarly) {
        var checker = new HealthChecker(
                HealthCheck.of(Health::passing), new Scheduler(InstantSource.system()), new Cancellation());
        var statuses = new StringBuilder();
        for (char letter : results.toCharArray()) {
            checker.record(RESULTS.get(letter), isEarly);
            statuses.append(checker.health().status.charAt(0));
        }
        return statuses.toString();
    }

    @Test
    void theStatusFollowsConsecutiveResults() {
        assertEquals("ssssp", statuses("ccccp", true));
        assertEquals("ssccp", statuses("ccccp", false));
        assertEquals("ppppppc", statuses("pccpccc", true));
        assertEquals("pppccccp", statuses("pcccpcpp", false));
        assertEquals("ppppwwwwp", statuses("pwpwwcwpp", false));
    }

    @Test
    void anErrorFromTheProbeBecomesTheNote() {
        var check = HealthCheck.of(() -> {
            throw new AssertionError("no driver");
        });
        var checker = new HealthChecker(check, new Scheduler(InstantSource.system()), new Cancellation());
        assertEquals("no driver", checker.probe().join().note);
    }

    @Test
    void aNoteIsCutBetweenCodePoints() {
        String face = Character.toString(0x1F600);
        assertEquals(face.repeat(64), Health.critical(face.repeat(64)).note);
        assertEquals(face.repeat(63) + "...", Health.critical(face.repeat(65)).note);
    }
}
