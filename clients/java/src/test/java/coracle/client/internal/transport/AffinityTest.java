package coracle.client.internal.transport;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

class AffinityTest {
    private static final ClusterId FIRST = ClusterId.parse("1; epoch=0; incarnation=1");
    private static final ClusterId SECOND = ClusterId.parse("1; epoch=0; incarnation=2");

    private record Step(int second, ClusterId seen, boolean isAccepted) {}

    @Test
    void theClientDoesNotAlternateBetweenClustersBehindOneUrl() {
        var restored = ClusterId.parse("2; epoch=7; incarnation=3");
        var affinity = new Affinity(1);
        for (Step step : List.of(
                new Step(0, FIRST, true),
                new Step(1, SECOND, true),
                new Step(2, FIRST, false),
                new Step(6, SECOND, true),
                new Step(8, FIRST, false),
                new Step(13, FIRST, true),
                new Step(14, restored, true),
                new Step(15, ClusterId.parse("2"), true),
                new Step(16, FIRST, false),
                new Step(75, FIRST, false),
                new Step(76, FIRST, true))) {
            long now = TimeUnit.SECONDS.toNanos(step.second());
            assertEquals(
                    step.isAccepted(), affinity.observe(new Routes.Route("a", 0), step.seen(), now), step.toString());
        }
    }

    @Test
    void aSecondClusterIsUsedOnlyAfterItHasReplacedTheFirst() {
        var affinity = new Affinity(2);
        assertTrue(affinity.observe(new Routes.Route("a", 0), FIRST, 0));
        assertFalse(affinity.observe(new Routes.Route("b", 1), SECOND, 0));
        assertFalse(affinity.observe(new Routes.Route("b", 3), SECOND, 0));
        assertFalse(affinity.observe(new Routes.Route("a", 4), SECOND, 0));
        assertTrue(affinity.observe(new Routes.Route("b", 5), SECOND, 0));
    }
}
