package coracle.client;

import static coracle.client.Conditions.LONG;
import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** The request that renews everything that is due, and the private sessions of free locks. */
@ExtendWith(CoracleExtension.class)
class RenewalsTest {
    private static final String RENEWALS = "POST /v1/renewals";

    @Test
    void moreSessionsThanFitIntoOneRequestAreRenewed(TestServer server, Coracle direct) throws Exception {
        try (var relay = new Relay(server.url());
                var coracle = relay.newClient()) {
            var sessions =
                    Stream.generate(() -> coracle.session(LONG)).limit(510).toList();

            // All sessions become due behind this request.
            var first = relay.hold(RENEWALS);
            sessions.forEach(session -> session.keepAlive().renewNow());
            result(first.arrived());
            var last = sessions.getLast();
            direct.api().sessionsDelete(last.id());
            sessions.forEach(session -> session.keepAlive().renewNow());
            first.release();

            eventually("the closed session is lost", () -> last.state() == Session.State.LOST);
            assertTrue(sessions.stream().limit(509).allMatch(session -> session.state() == Session.State.ACTIVE));
        }
    }

    @Test
    void twoRegistrationsOfOneIdDoNotFailTheirRequest(Coracle coracle) throws Exception {
        var service = coracle.service("web").ttl(Duration.ofSeconds(9));
        var instance = new Requests.Registration().address("h").port(1);
        var replaced = service.register("a", instance);
        var current = service.register("a", instance);

        assertEquals(Registration.State.REPLACED, result(replaced.ended()));
        assertEquals(Registration.State.REGISTERED, current.state());
    }

    @Test
    void aRenewalThatOvertakesTheResponseToAReleaseReportsNoLoss(TestServer server) throws Exception {
        try (var relay = new Relay(server.url());
                var coracle = relay.newClient()) {
            var held = coracle.lock("a").ttl(LONG).acquire(LONG);
            var applied = relay.hold("POST /v1/locks/a/release.*");
            var repeated = relay.hold("POST /v1/locks/a/release.*");
            relay.loseResponse("POST /v1/locks/a/release.*");
            applied.release();

            CompletableFuture<Void> released = held.closeAsync();
            result(repeated.arrived());
            held.session().keepAlive().renewNow();
            eventually("a renewal has failed", () -> held.session().state() != Session.State.ACTIVE);
            repeated.release();
            result(released);
        }
    }

    @Test
    void aReleaseEndsWhatTheCallerAttachedToTheSession(Coracle coracle) {
        coracle.lock("a").run(LONG, held -> coracle.kv().put("k", "v", WriteOption.session(held.session())));
        assertTrue(coracle.kv().get("k").isEmpty());
    }
}
