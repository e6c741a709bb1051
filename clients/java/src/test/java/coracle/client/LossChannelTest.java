package coracle.client;

import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.generated.Query;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.time.Duration;
import java.util.List;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** No renewal is due during these tests, so only the stream can reveal a loss. */
@ExtendWith(CoracleExtension.class)
class LossChannelTest {
    private static final Duration TTL = Duration.ofHours(1);

    @Test
    void allLocksOfAClientShareOneStream(TestServer server, Coracle operator) throws Exception {
        try (var relay = new Relay(server.url());
                var coracle = relay.newClient()) {
            // These are more than a frame can name.
            var claims = IntStream.range(0, 120)
                    .mapToObj(index -> coracle.lock("l" + index).ttl(TTL).acquire(Duration.ZERO))
                    .toList();
            var losses = claims.stream().map(Claim::lost).toList();
            for (int index : List.of(0, 119)) {
                operator.api().locksDelete("l" + index, new Query());
                result(losses.get(index));
            }
            claims.get(1).check();
            assertTrue(relay.count("GET /v1/.*") < 10, relay.count("GET /v1/.*") + " reads");
        }
    }

    @Test
    void aLossBeforeTheStreamOpensIsReported(Coracle coracle) throws Exception {
        var claim = coracle.lock("a").ttl(TTL).acquire(Duration.ZERO);
        coracle.api().locksDelete("a", new Query());
        result(claim.lost());
    }
}
