package coracle.client;

import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertFalse;

import coracle.client.generated.Query;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(CoracleExtension.class)
class MembershipTest {
    @Test
    void ignoresARemovalBeforeItsJoin(TestServer server, Coracle admin) throws Exception {
        try (var relay = new Relay(server.url());
                var coracle = relay.newClient()) {
            relay.rewrite(target -> {
                if (target.contains("/members/m?")) {
                    var session = new Query().session(target.replaceAll(".*session=([0-9a-f]+).*", "$1"));
                    admin.api().groupsMembersPut("g", "m", Value.of(""), session);
                    admin.api().groupsMembersDelete("g", "m");
                }
                return target;
            });
            var member = coracle.group("g").ttl(Duration.ofSeconds(3)).join("m");
            eventually(
                    "two renewals",
                    () -> relay.count(".*/renew.*") >= 2 || member.ended().isDone());
            assertFalse(member.ended().isDone());
            admin.api().groupsMembersDelete("g", "m");
            result(member.ended());
        }
    }
}
